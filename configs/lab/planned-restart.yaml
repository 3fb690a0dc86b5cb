# README.md in this folder describes every key.
description: A master hands over, ends, and is started again.
duration-ms: 4000
faults:
  - {do: restart, target: master, at-ms: 1500, for-ms: 200}
