# README.md in the folder above describes every key.
description: Clients mostly read, and a round trip between two hosts takes 2 ms.
init: true
round-trip-ms: 2
idle-ms: 0
load: {rate: 5000, read-percent: 95, keys: 100000}
faults: []
