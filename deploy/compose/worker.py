"""A worker to try things with: it answers every job of the pool `default` with its payload."""

from sluicegate.clients import Worker
from sluicegate.streams.settings import Settings

worker = Worker(Settings(), "default")
worker.handles("*")(lambda call: {"echo": call.payload})
worker.run()
