"""Building blocks for clients: TCP, HTTP, the line protocol, command-line tools and SQL."""
