# Three masters and three replicas for clients in other containers on this network; README.md has the commands.
# The nodes ask for no password, so no port is published.
name: redoubt-cluster

x-node: &node
  image: redoubt
  pull_policy: never
  restart: unless-stopped
  # A master hands over and saves before it exits.
  stop_grace_period: 90s
  healthcheck: {test: redoubt-healthy, interval: 2s, timeout: 5s, start_period: 5m}

services:
  node-1:
    <<: *node
    # One service builds the image for all.
    build: ../..
    command: --bind 0.0.0.0 --protected-mode no --cluster-announce-hostname node-1
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    command: --bind 0.0.0.0 --protected-mode no --cluster-announce-hostname node-2
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    command: --bind 0.0.0.0 --protected-mode no --cluster-announce-hostname node-3
    volumes: ["node-3:/data"]
  node-4:
    <<: *node
    command: --bind 0.0.0.0 --protected-mode no --cluster-announce-hostname node-4
    volumes: ["node-4:/data"]
  node-5:
    <<: *node
    command: --bind 0.0.0.0 --protected-mode no --cluster-announce-hostname node-5
    volumes: ["node-5:/data"]
  node-6:
    <<: *node
    command: --bind 0.0.0.0 --protected-mode no --cluster-announce-hostname node-6
    volumes: ["node-6:/data"]

volumes:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
  node-6:
