"""The Merkle tree over the log: its signed checkpoints, and the proof of one job. It runs in the projector."""
