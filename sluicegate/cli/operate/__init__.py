"""The commands that run and administer Sluicegate. Start with `up.py`.

- Running processes: `up`, `background`, `upkeep`, `preloaded`, `run`, `worker` and `demo`.
- Agents and their jobs: `agents`, `tokens`, `draft`, `control` and `erase`.
- Hosts, Kafka and keys: `enrol`, `kafka` and `keys`.
"""
