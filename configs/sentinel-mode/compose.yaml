# A master, two replicas and three Sentinels for clients in other containers on this network; README.md has the commands.
# The members ask for no password, so no port is published. They know each other by name, since addresses change.
#
# REDOUBT_FIRST_CONFIG counts only for an empty volume. From then on each member keeps its role in its own file.
name: redoubt-sentinel

x-member: &member
  image: redoubt
  pull_policy: never
  restart: unless-stopped
  # A master hands over and saves before it exits.
  stop_grace_period: 90s

x-node: &node
  <<: *member
  healthcheck: {test: redoubt-healthy, interval: 2s, timeout: 5s, start_period: 5m}
  # The nodes name no role. Replies wait for a replica, so no failover loses an acknowledged write (docs/in-sync.md).
  environment:
    REDOUBT_FIRST_CONFIG: |
      protected-mode no
      appendonly yes
      save ""
      runtime-dir /run/redoubt
      target-sync-replicas 1
      repl-backlog-size 16mb
      repl-diskless-sync-delay 0

x-sentinel: &sentinel
  <<: *member
  healthcheck: {test: redoubt-healthy -p 26379, interval: 2s, timeout: 5s, start_period: 1m}
  environment:
    REDOUBT_FIRST_CONFIG: |
      sentinel resolve-hostnames yes
      sentinel announce-hostnames yes
      sentinel monitor mymaster node-1 6379 2
      sentinel node mymaster node-1 6379
      sentinel node mymaster node-2 6379
      sentinel node mymaster node-3 6379
      sentinel down-after-milliseconds mymaster 2000
      sentinel failover-timeout mymaster 30000

services:
  node-1:
    <<: *node
    # One service builds the image for all.
    build: ../..
    command: node --replica-announce-ip node-1
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    command: node --replica-announce-ip node-2
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    command: node --replica-announce-ip node-3
    volumes: ["node-3:/data"]
  sentinel-1:
    <<: *sentinel
    command: sentinel --protected-mode no --sentinel announce-ip sentinel-1
    volumes: ["sentinel-1:/data"]
  sentinel-2:
    <<: *sentinel
    command: sentinel --protected-mode no --sentinel announce-ip sentinel-2
    volumes: ["sentinel-2:/data"]
  sentinel-3:
    <<: *sentinel
    command: sentinel --protected-mode no --sentinel announce-ip sentinel-3
    volumes: ["sentinel-3:/data"]

volumes:
  node-1:
  node-2:
  node-3:
  sentinel-1:
  sentinel-2:
  sentinel-3:
