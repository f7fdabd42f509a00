"""Builds and loads the modules that Cython compiles."""
