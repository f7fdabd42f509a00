"""The variables with which a test's ``go build`` reuses the standard library that raftmon compiled for its servers."""

from raftmon.setup.util.cache import cache_home

# Go's cache tells builds apart by their flags, so these are the ones of setup/binaries/toolchains.py.
GO_SETTINGS = {
    "GOCACHE": str(cache_home() / "toolchains" / "go-compiled"),
    "GOFLAGS": "-trimpath -gcflags=all=-dwarf=false",
    "CGO_ENABLED": "0",
}
