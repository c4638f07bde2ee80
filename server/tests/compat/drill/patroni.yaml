scope: drill
name: pg1
restapi: {listen: "127.0.0.1:8008", connect_address: "10.0.1.10:8008"}
etcd3:
  hosts: 10.0.1.1:2379,10.0.1.2:2379,10.0.1.3:2379
  protocol: https
  cacert: /etc/patroni/client-ca.crt
  cert: /etc/patroni/client.crt
  key: /etc/patroni/client.key
  username: patroni
  password: secret
bootstrap:
  # ttl and retry_timeout keep their defaults, which give each member 3.3 s to reject an old token.
  dcs: {loop_wait: 1}
postgresql:
  listen: 127.0.0.1:5432
  connect_address: 10.0.1.10:5432
  data_dir: /tmp/postgresql
  pgpass: /tmp/pgpass
  parameters: {unix_socket_directories: /tmp}
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator, password: secret}
