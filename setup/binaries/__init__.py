"""Downloads, builds and caches the servers under test."""
