"""Messages in their order, with what happened to the nodes between them: transcripts and diagrams. No I/O."""
