"""Hostile handlers, and the sandbox and network proxy that they run against."""
