"""The script ``features``: each module crosses every feature of the server with one kind of event.

A test makes a change, and causes the event directly after it, or while one node has not seen it. It asks every node
before any further write, which could repair the damage. It repeats that with another kind of write as the last one, and
then uses the state that the nodes have rebuilt. Unless the event provably affected the change, the test is not set up.
"""
