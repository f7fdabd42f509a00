"""Step 5: all sentences of a diagnosis, written from the records of the earlier steps."""
