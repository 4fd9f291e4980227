"""Watches the review queues and the agents over time: service levels, alarms, rebalancing, sampling epochs."""
