"""An example worker. It answers every job of the pool `default` with the job's own payload."""

from sluicegate import Settings, Worker

worker = Worker(Settings(), "default")
worker.handles("*")(lambda call: {"echo": call.payload})
worker.run()
