"""Steers a cluster into the states of ``test_awkward_states.py``, and proves from the messages that it is there."""
