# Zürich, rack 2
name: db1
data-dir: /var/lib/etcd
election-timeout: 2500
heartbeat-interval: 250
initial-cluster: db1=https://192.0.2.11:2380,db2=https://192.0.2.12:2380
initial-cluster-token: 'hidden#1'
listen-client-urls: http://192.0.2.11:2379
peer-transport-security:
  cert-file: /etc/ssl/etcd/db1.pem
  allowed-cn: [db1, db2]
log-outputs: [/var/log/etcd.log]
cors:
quota-backend-bytes: 8e+09
pre-vote: no
backend-batch-interval: 50000000
