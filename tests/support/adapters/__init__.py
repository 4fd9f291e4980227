"""Scripted models, MCP servers and conformance drivers for the tests of the adapters."""
