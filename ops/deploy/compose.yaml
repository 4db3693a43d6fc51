# Three nodes on one machine: `docker compose up --wait`. See docs/start/install.md.
#
# The nodes authenticate each other with a join secret, which they generate on a shared volume. Clients connect without TLS, and
# only from this machine. For nodes on several machines, see docs/operate/cluster.md.
name: flotilla

x-node: &node
  image: ${FLOTILLA_IMAGE:-ghcr.io/flotillakv/flotilla:0.6.0}
  command:
    - serve
    - --data-dir=/var/lib/flotilla
    - --join=n1:7701,n2:7701,n3:7701
    - --bootstrap-expect=3
    - --insecure
    - --listen-api=:7700
    - --listen-peer=:7701
    - --listen-raft=:7702
    - --listen-ops=:7703
    - --listen-etcd=:2379
  environment:
    FLOTILLA_JOIN_SECRET_FILE: /etc/flotilla/join/join.secret
  healthcheck:
    test: [CMD, flotilla, node, ready]
    interval: 5s
    start_period: 1m
  restart: unless-stopped
  stop_grace_period: 15s
  mem_limit: 4g # a node sizes its cache and buffers by this limit; see docs/operate/sizing.md
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7700:7700", "127.0.0.1:7703:7703", "127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/flotilla", "join:/etc/flotilla/join"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:7710:7700", "127.0.0.1:7713:7703", "127.0.0.1:2389:2379"]
    volumes: ["n2:/var/lib/flotilla", "join:/etc/flotilla/join"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:7720:7700", "127.0.0.1:7723:7703", "127.0.0.1:2399:2379"]
    volumes: ["n3:/var/lib/flotilla", "join:/etc/flotilla/join"]

volumes:
  n1:
  n2:
  n3:
  join:
