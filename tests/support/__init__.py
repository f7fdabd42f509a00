"""The helpers and pytest plugins that tests of several folders share, with their own tests."""
