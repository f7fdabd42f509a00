"""From a recording to its verdict. ``checks`` has the list of checks, and ``judge`` makes results.json of them."""
