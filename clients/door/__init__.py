"""The door's side towards Kafka: an index of jobs, and what it does in the name of an agent."""
