"""Generated runs, tcpdump's captures of them, and a judge of what ``explain`` says. See README.md."""
