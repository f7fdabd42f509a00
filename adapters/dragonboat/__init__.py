"""The protocol of the library Dragonboat. raftmon has no server for it: a TOML file describes the user's own."""

CODECS = ("raftmon.adapters.dragonboat.codec:CODEC",)
