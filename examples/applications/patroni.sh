#!/bin/sh
# Starts Patroni on a client host. It needs PostgreSQL, and: pip install 'patroni[etcd3,psycopg2-binary]'
set -eu

# Debian keeps initdb and postgres off the PATH.
for folder in /usr/lib/postgresql/*/bin; do PATH=$PATH:$folder; done

cat > "$RAFTMON_DATA/patroni.yml" <<END
scope: demo
name: $RAFTMON_HOST
etcd3: {hosts: "$RAFTMON_ENDPOINTS"}
restapi: {listen: "$RAFTMON_HOST:8008", connect_address: "$RAFTMON_HOST:8008"}
watchdog: {mode: "off"}
bootstrap:
  # In failsafe mode, a primary that has lost etcd goes on as long as it reaches all replicas.
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 6, failsafe_mode: true}
  initdb: [no-sync, no-locale]
postgresql:
  listen: $RAFTMON_HOST:5432
  connect_address: $RAFTMON_HOST:5432
  data_dir: "$RAFTMON_DATA/postgres"
  pgpass: "$RAFTMON_DATA/pgpass"
  pg_hba: ["host all,replication all 10.0.0.0/8 trust"]
  basebackup: [no-sync, checkpoint: fast]
  parameters: {unix_socket_directories: "", fsync: "off", wal_sender_timeout: 10s, dynamic_shared_memory_type: mmap}
  authentication: {superuser: {username: postgres}, replication: {username: replicator, password: demo}}
END
exec patroni "$RAFTMON_DATA/patroni.yml"
