# README.md in this folder describes every key.
description: Every few seconds a host is cut off for up to a second, which should cause a few failovers and then none.
down-after-ms: 3000
duration-ms: 30000
random:
  do: partition
  every-ms: [2000, 4000]
  for-ms: [400, 1000]
