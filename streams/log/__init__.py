"""Work with the log as a whole: read it, copy it, archive it, and hash it for proofs.

- `reading` reads all topics of a tenant. Start here.
- `copy` writes and reads a copy of the log in one file. `scratch` holds a log that does not fit into memory.
- `segments` is the archive's format on disk, `archiving` adds to the archive, and `scheduled_archive` does so
  regularly.
- `merkle` and `notes` have the hashes, proofs and signed checkpoints of the log's Merkle tree.
"""
