"""Registries of extensions, and the loading of users' files."""
