# Three masters and three replicas for clients on the host, at 127.0.0.1:7001 to 7006; README.md has the commands.
# Published ports would not do: nodes redirect clients to the addresses at which they reach each other.
name: redoubt-cluster-host

x-node: &node
  image: redoubt
  pull_policy: never
  restart: unless-stopped
  # A master hands over and saves before it exits.
  stop_grace_period: 90s
  network_mode: host

services:
  node-1:
    <<: *node
    # One service builds the image for all.
    build: ../..
    command: --port 7001
    volumes: ["node-1:/data"]
    healthcheck: {test: redoubt-healthy -p 7001, interval: 2s, timeout: 5s, start_period: 5m}
  node-2:
    <<: *node
    command: --port 7002
    volumes: ["node-2:/data"]
    healthcheck: {test: redoubt-healthy -p 7002, interval: 2s, timeout: 5s, start_period: 5m}
  node-3:
    <<: *node
    command: --port 7003
    volumes: ["node-3:/data"]
    healthcheck: {test: redoubt-healthy -p 7003, interval: 2s, timeout: 5s, start_period: 5m}
  node-4:
    <<: *node
    command: --port 7004
    volumes: ["node-4:/data"]
    healthcheck: {test: redoubt-healthy -p 7004, interval: 2s, timeout: 5s, start_period: 5m}
  node-5:
    <<: *node
    command: --port 7005
    volumes: ["node-5:/data"]
    healthcheck: {test: redoubt-healthy -p 7005, interval: 2s, timeout: 5s, start_period: 5m}
  node-6:
    <<: *node
    command: --port 7006
    volumes: ["node-6:/data"]
    healthcheck: {test: redoubt-healthy -p 7006, interval: 2s, timeout: 5s, start_period: 5m}

volumes:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
  node-6:
