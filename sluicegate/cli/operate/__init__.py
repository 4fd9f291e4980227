"""Commands that run Sluicegate: `up`, `run`, agents, pause and resume, erasure."""
