#!/bin/sh
# etcd behind a wrapper that ends with status 1 after SIGTERM.
trap 'kill $!; wait; exit 1' TERM
"$(dirname "$0")/etcd" "$@" &
wait
