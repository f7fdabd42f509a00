#!/bin/sh
# A start script without exec, so the server is not the node's first process.
python3 "$(dirname "$0")/faulty.py" "$@"
