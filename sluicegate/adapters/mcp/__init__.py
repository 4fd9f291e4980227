"""`sluicegate mcp`: a proxy in front of an MCP server that makes each tool call a job. Start with `proxy.py`.

It relays JSON-RPC and uses no MCP library, so it works without extras and with any revision of the protocol.
"""
