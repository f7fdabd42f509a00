#!/bin/sh
# The default etcd with one bug. test_table.py fills in the words between the @ signs.
flag=@FLAG@
for word; do
    case $previous in --data-dir) data=$word ;; esac
    case $word in --data-dir=*) data=${word#*=} ;; esac
    previous=$word
done

if [ "$flag" = etcd-read-only-after-restart ] && [ -d "${data:-/nonexistent}/member" ]; then
    set -- "$@" --quota-backend-bytes=1
fi
case "$flag $*" in
etcd-new-member-aborts*initial-cluster-state?existing*) (sleep 2; kill -ABRT $$) & ;;
esac
@START@ "$@"
