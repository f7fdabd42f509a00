"""A program for --client that writes five keys. Its run is looked up as STORE/etcd-WORKLOAD."""
import os

import etcd3

host, port = os.environ["RAFTMON_ENDPOINTS"].split(",")[0].split(":")
client = etcd3.client(host, int(port))
for number in range(5):
    client.put(f"k{number}", "v")
