"""The engines, which feed records to the processors and commit what they produce.

- `quix` runs a step on Kafka, exactly once. Start with its docstring, which explains the design. `quix_application`,
  `held_partitions`, `late_timers`, `standby` and `state_files` are its parts.
- `memory` runs the same steps without Kafka, for tests and simulations.
- `faust_app` and `faust_process` run the timer service and notifications on Faust, at least once.
"""
