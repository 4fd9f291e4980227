"""The agent API's side towards Kafka: it submits jobs for an agent, and follows them."""
