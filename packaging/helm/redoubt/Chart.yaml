apiVersion: v2
name: redoubt
description: A Redis-compatible database that fails over without losing writes, under Sentinels or as a cluster
type: application
version: 0.6.0
appVersion: 0.6.0
# The Sentinel and the companion are sidecar containers, which outlive the node's switchover.
kubeVersion: ">=1.29.0-0"
keywords: [redis, valkey, sentinel, cluster]
