#!/bin/bash
# Repeats the fast tests and a short run of the last commit as on a very different machine: `make test-elsewhere`.
# It needs root, to change the user and the number of processors that programs see.
set -euo pipefail
[ "$(id -u)" = 0 ] || { echo "this needs root: use sudo make test-elsewhere" >&2; exit 64; }
checkout=$(cd "$(dirname "$0")/../.." && pwd)
home=$(mktemp -d /var/tmp/elsewhere.XXXXXX)
trap 'rm -rf "$home"' EXIT

# Another Python brings another SQLite, OpenSSL and argparse.
python=${OTHER_PYTHON:-}
if [ -z "$python" ] && command -v micromamba >/dev/null; then
    micromamba create -qy --always-copy -p "$home/python" -c conda-forge 'python=3.14'
    python=$home/python/bin/python3
fi
[ -n "$python" ] || echo "This uses the system's Python. For another one, set OTHER_PYTHON or install micromamba."

# A download without .git, in an awkward path. One link is lost, and one was followed.
project="$home/Übungen [1]/raftmon-main"
temporary="$home/scratch/users/a-rather-long-user-name/jobs/1234567/temporary-files"
mkdir -p "$project" "$temporary"
git -C "$checkout" archive HEAD | tar -xC "$project"
rm "$project/raftmon/setup" "$project/raftmon/monitor"
cp -r "$project/monitor" "$project/raftmon/"
echo 0-11 >"$home/online"
chown -R nobody: "$home"

# as_user COMMAND [NAME=VALUE ...]: runs a command on a wide terminal, with twelve processors online.
as_user() {
    unshare --mount sh -c 'mount --bind "$0" /sys/devices/system/cpu/online && exec "$@"' "$home/online" \
        setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups \
        env -u MAKEFLAGS -u MAKELEVEL -u ARGS -u SUDO_UID -u PYTHONUNBUFFERED \
        HOME="$home" USER=nobody SHELL=/bin/sh PATH=/usr/bin:/bin RAFTMON_PYTHON="$python" \
        TMPDIR="$temporary" XDG_CACHE_HOME="$home/cache" LC_ALL=C TZ=Asia/Kolkata \
        TERM=xterm-256color FORCE_COLOR=1 COLUMNS=70 PIP_USER=1 PYTEST_ADDOPTS='-x --lf' PYTHONSAFEPATH=1 \
        PYTHONWARNINGS=error ETCD_NAME=mine ETCDCTL_ENDPOINTS=127.0.0.1:9 "${@:2}" \
        script -qec "stty cols 211 rows 52; $1" /dev/null </dev/null
}

cd "$project"
umask 077
ulimit -Sn 1024
as_user 'make install-tests'
dead_proxy=(http_proxy=http://127.0.0.1:9 HTTPS_PROXY=http://127.0.0.1:9)
as_user 'make run ARGS="--duration 5 --fault kill-leader"' RAFTMON_INTERPRETED=1 "${dead_proxy[@]}"
# Each worker compiles and collects all tests, so more workers than real processors would only cost time.
as_user "make -j8 fast-tests JOBS=$(nproc)" "${dead_proxy[@]}"
