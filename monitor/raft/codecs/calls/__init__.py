"""How rules take single messages out of transports whose callers wait for a response (``Codec.calls``)."""
