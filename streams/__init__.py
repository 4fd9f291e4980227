"""Everything that connects Sluicegate to Kafka and to the machine that it runs on. No policy rule lives here.

Start with `contract/topics.py`, the table of all Kafka topics.

- `contract`: what steps, engines and clients agree on, such as topics and records.
- `kafka`: producers, readers and transactions.
- `engines`: run a step on Kafka or in memory.
- `control`: the active policy, pauses and revocations, as every process learns them from the log.
- `keys`: signatures, Kafka logins and encryption keys.
- `views`: the current state of jobs, approval requests and permits, computed from events.
- `log`: read, copy and archive the whole log, and the hashes of its Merkle tree.
- `losses`: notice that the log has lost records, and keep the evidence.
- `process`: health, metrics, logging and HTTP servers of a long-running process.
- `settings.py`: the settings of one tenant on one machine.
"""
