# README.md in this folder describes every key.
description: A standby site is 80 ms away. The line is cut, and meanwhile the master's host dies.
init: true
standby: true
line: {round-trip-ms: 80, kbit: 100000}
duration-ms: 16000
faults:
  - {do: partition, target: standby, at-ms: 2000, for-ms: 11000}
  - {do: kill-host, target: master, at-ms: 7000, for-ms: 4000}
