"""The Merkle tree over the log, which makes it evident if somebody changes, inserts or removes a record later.

Each record of the log becomes a leaf of one Merkle tree per tenant (RFC 6962, section 2.1). The projector signs the
tree's size and root hash every few seconds. That signed statement is a *checkpoint*. An auditor who has kept a
checkpoint can detect any later change to the records that it covers. A *proof* is a file with the records of one job
and the hashes that connect each of them to a checkpoint.

The tree itself is stored in the Kafka topic `log.tree`. The modules work together like this:

- `process.py` runs everything in threads of the projector, and answers HTTP requests for checkpoints and proofs.
- `writer.py` appends the hashes of new records to `log.tree`, and signs checkpoints. Start reading there.
- `hasher.py` hashes and indexes the records of the partitions that a projector owns.
- `peers.py` has the requests between projectors, if there are several.
- `state.py` defines which records of `log.tree` count. The writer and `verify` share these rules.
- `access.py` gives the writer the log, either from Kafka or from a copy.
- `store.py` caches the tree's hashes and the index in SQLite.
- `index.py` gives records names such as `job/refund-17`, under which a proof finds them again.
- `proof.py` collects the records of one job and signs the proof.
- `witness.py` sends checkpoints to a server that the operator does not control.

This package only produces trees and proofs. `processors/verify/` checks them, and docs/guides/proofs.md describes the
formats.
"""
