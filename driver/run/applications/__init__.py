"""The user's programs on client hosts: their commands, their processes, and what they print."""
