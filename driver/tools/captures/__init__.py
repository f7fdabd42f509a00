"""Builds histories from packet captures of clients' requests and their responses (``raftmon check CAPTURE``)."""
