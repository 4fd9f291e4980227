"""What a long-running Sluicegate process needs besides its own work.

- Monitoring: start with `health`, which serves `metrics`, too. `probe` checks dependencies, and `logs` sets up logging.
- Failures: `watchdog` ends a process that hangs, and `idle` detects a start that is stuck. `disk` detects a full disk,
  and `derived_state` sets damaged state aside.
- Waiting and background work: `deadline` limits a wait, `threads` starts and stops a thread, and `repeat` is its loop.
- Small HTTP servers: `loopback` for this machine, `network` for other hosts. `ports` keeps ports the same across
  starts.
- The web UI and the agent API share `listening`, `http_protocol` and `problems`.
- Notifications and the web UI share `slack`.
"""
