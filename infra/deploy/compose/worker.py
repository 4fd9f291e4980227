"""A worker to try things with: it answers every job of the pool `default` with its payload."""

from sluicegate import Settings, Worker

worker = Worker(Settings(), "default")
worker.handles("*")(lambda call: {"echo": call.payload})
worker.run()
