#!/bin/sh
# sh enter_root.sh ROOT COMMAND...: runs a command as if the folder ROOT were the host. Needs root.
# Its mounts and processes end with the command. SHARED names a folder to show read-only as /src/shared.
set -eu
[ $$ = 1 ] || exec unshare --mount --pid --fork --kill-child sh "$0" "$@"
root=$(readlink -f "$1")
shift

mount --bind "$root" "$root"
cd "$root"
mount -t proc proc proc
mount --rbind /dev dev
mount --rbind /sys sys
if [ -n "${SHARED:-}" ]; then
    mkdir -p src/shared
    mount --bind -o ro "$SHARED" src/shared
fi

# Linux refuses user namespaces after chroot, but not after pivot_root.
pivot_root . mnt
umount -l /mnt
cd /

# This shell stays process 1, and reaps orphans.
env -i HOME=/root LANG=C.UTF-8 PATH=/usr/local/bin:/usr/sbin:/usr/bin \
    sh -c 'set -a; . /etc/environment; set +a; exec "$@"' sh "$@" || exit
