"""The Kafka side of the agent API: it submits jobs for an agent and tracks them."""
