"""The light client of the door, and adapters for agent frameworks. Nothing here needs Kafka."""
