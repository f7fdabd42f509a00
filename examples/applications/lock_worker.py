"""A worker that books entries in a ledger while it holds python-etcd3's lock (docs/applications.md).

The worker renews its lease before every batch, and that is not enough: it can be paused after the renewal. With
``--fencing``, etcd accepts an entry only while the worker's token is that of the current holder.
"""

import argparse
import itertools
import os
import time

import etcd3
import grpc

TTL_S = 2
TIMEOUT_S = 10
WORK_S = 0.15
BATCH = 4
HOST = os.environ["RAFTMON_HOST"]
ENDPOINTS = os.environ["RAFTMON_ENDPOINTS"].split(",")


def book_entry(etcd, lock, fencing):
    """Write one entry, and tell raftmon if it was accepted."""
    token = lock.revision  # the revision that created the lock's key rises from holder to holder
    conditions = [etcd.transactions.create(lock.key) == token] if fencing else []

    since = time.time()
    write = etcd.transactions.put("/ledger", f"{HOST} at {since}")
    accepted, _ = etcd.transaction(compare=conditions, success=[write], failure=[])
    if accepted:
        print(f"raftmon: holder ledger token={token} since={since}", flush=True)
    else:
        print(f"the entry with token {token} was refused")


def work(etcd, fencing):
    """Wait for the lock, and book entries until its lease has expired."""
    lock = etcd.lock("ledger", ttl=TTL_S)
    if not lock.acquire(timeout=TIMEOUT_S):
        return

    while lock.refresh()[0].TTL > 0:
        for _ in range(BATCH):
            time.sleep(WORK_S)  # prepare the entry
            book_entry(etcd, lock, fencing)
    print("lost the lock")


def main():
    """Work until SIGTERM. After an error, continue with the next node."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--fencing", action="store_true", help="let etcd refuse the entries of a former holder")
    fencing = parser.parse_args().fencing

    for endpoint in itertools.cycle(ENDPOINTS):
        address, port = endpoint.split(":")
        with etcd3.client(address, int(port), timeout=TIMEOUT_S) as etcd:
            try:
                while True:
                    work(etcd, fencing)
            except (etcd3.Etcd3Exception, grpc.RpcError) as error:
                print(f"{endpoint}: {type(error).__name__}")
                time.sleep(WORK_S)


if __name__ == "__main__":
    main()
