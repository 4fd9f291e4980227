"""The pages beside the queue, and the JSON API."""
