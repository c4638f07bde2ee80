# A three-member cluster on one machine, with one volume per member. For evaluation only: it has no TLS.
#
#   docker build -f server/dist/Containerfile -t detcd .
#   docker compose -f server/dist/compose.yaml up --wait
#   etcdctl --endpoints 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379 endpoint status -w table
#
# Not tested with a container engine. Compose's loader (compose-go 2.9) accepts this file, and these members and health
# checks work in Linux namespaces.
name: detcd

x-member: &member
  image: detcd
  # Never pull: a registry may have an unrelated image with this name.
  pull_policy: never
  restart: unless-stopped
  # A stopping member transfers leadership first.
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, /usr/local/bin/etcdctl, endpoint, health]
    interval: 10s
    timeout: 6s
    start_period: 30s
    start_interval: 1s

x-settings: &settings
  ETCD_DATA_DIR: /var/lib/etcd
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380

services:
  m1:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: m1
      ETCD_ADVERTISE_CLIENT_URLS: http://m1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://m1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["m1:/var/lib/etcd"]
  m2:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: m2
      ETCD_ADVERTISE_CLIENT_URLS: http://m2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://m2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["m2:/var/lib/etcd"]
  m3:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: m3
      ETCD_ADVERTISE_CLIENT_URLS: http://m3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://m3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["m3:/var/lib/etcd"]

volumes:
  m1:
  m2:
  m3:
