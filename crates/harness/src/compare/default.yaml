description: The host of a master dies, one of the three that each mode has.
init: true
duration-ms: 8000
faults:
  - {do: kill-host, target: master, at-ms: 1500, for-ms: 5000}
