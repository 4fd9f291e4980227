"""The services that apply policies to the event streams.

Four of them make decisions. Each is a pure step, so `verify` can recompute its decisions from the log:

- `gate` judges intents and grants jobs. Start reading in `gate/step.py`.
- `desk` manages approval requests and counts reviewers' verdicts.
- `outputs` follows each grant to its end and reviews what the job returned.
- `workflows` runs workflows, whose actions pass the gate like any other intent.

`base` has what these four share. The other packages support them: `timers`, `oversight` and `keys` are the services of
those names; `tree` signs the log; `clickhouse`, `reports`, `notify` and `telemetry` present it to people. `run.py`
starts a service as a process.
"""
