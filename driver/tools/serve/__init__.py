"""``raftmon serve``, the store in a browser: ``app`` handles requests, ``pages`` renders, ``query`` reads data."""
