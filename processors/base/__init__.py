"""Shared runtime of the pure steps: each input is processed against the state of its key and produces events."""
