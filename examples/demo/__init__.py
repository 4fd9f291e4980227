"""The scenes of `make demo`: agents, reviewers and workers on a real Kafka. Its output is read back from the log."""
