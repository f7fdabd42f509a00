"""The script ``features``: each module crosses every feature of the server with one kind of event."""
