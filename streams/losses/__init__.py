"""Notice that the log has lost records, so that no job runs a second time after Kafka was restored from a snapshot.

A *copy* is anything that remembers how far it has seen the log: a checkpoint, a state store, an index or the archive.

- `check.py` compares copies with the log, and pauses the tenant if one is ahead. Start reading there.
- `copies.py` and `step_states.py` find the copies in a run folder, and read them without changing them.
- `evidence.py` moves the copies of the lost history out of the way.
- `offset_file.py` stores offsets for a process that has no other copy which could be read at a start.

docs/operations/lost-records.md describes what an operator sees.
"""
