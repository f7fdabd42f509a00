#!/bin/bash
# Runs the README's two commands on the last commit as most users get them: without root, and with sockets of 208 KiB.
# The arguments go to pytest. `make test-as-user` needs root, to change the user. No setting of the host changes.
set -euo pipefail
[ "$(id -u)" = 0 ] || { echo "this needs root: use sudo make test-as-user" >&2; exit 64; }
checkout=$(cd "$(dirname "$0")/../.." && pwd)
scratch=$(mktemp -d /var/tmp/ordinary.XXXXXX)
chmod 755 "$scratch"
home=$scratch/home

# `make run` starts a compiler in the background, which writes into the clone for as long as it holds this lock.
compiler_lock=$home/raftmon/.cache/raftmon/compiled/.behind
clean_up() {
    [ ! -e "$compiler_lock" ] || flock "$compiler_lock" true
    rm -rf "$scratch"
}
trap clean_up EXIT

git clone -q --no-hardlinks -c advice.detachedHead=false "$checkout" "$home/raftmon"
[ ! -d "$checkout/../shared" ] || ln -s "$checkout/../shared" "$home/shared"
chown -Rh nobody: "$home"

# The tests remove LD_PRELOAD, so the library is named in /etc, of which only these commands see a changed copy.
mkdir "$scratch/etc" "$scratch/work"
gcc -O -shared -fPIC -o "$scratch/small_sockets.so" "$checkout/tests/tools/small_sockets.c"
echo "$scratch/small_sockets.so" >"$scratch/etc/ld.so.preload"
with_small_sockets() {
    unshare --mount sh -c 'mount -t overlay -o "lowerdir=/etc,upperdir=$0/etc,workdir=$0/work" none /etc && exec "$@"' \
        "$scratch" "$@"
}
as_user() {
    with_small_sockets setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups \
        env -u MAKEFLAGS -u MAKELEVEL -u ARGS -u SUDO_UID -u RAFTMON_CACHE -u XDG_CACHE_HOME \
        HOME="$home" USER=nobody SHELL=/bin/sh PATH=/usr/bin:/bin "$@"
}

cd "$home/raftmon"
ulimit -Sn 1024
as_user make run
as_user make doctor | grep 'net.core.rmem_max allows 208 KiB'

echo "== a follower catches up with large values, on a kernel that would forward a user's packets"
with_small_sockets env RAFTMON_INTERPRETED=1 "$checkout/.venv/bin/raftmon" run --store "$scratch/store" \
    --fault kill-follower@0.5s..3s --duration 4 --rate 50 --workload uniform --workload-option payload_size=10000

as_user make test ARGS="$*"
