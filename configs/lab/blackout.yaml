# README.md in this folder describes every key.
description: All hosts lose their power and what they had not synced; they return in any order, and two lose it again meanwhile.
init: true
duration-ms: 14000
recovery-ms: 60000
faults:
  - {do: blackout, target: all, at-ms: 3000, for-ms: 10000, again: 2}
