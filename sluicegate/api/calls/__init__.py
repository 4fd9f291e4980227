"""The lifecycle of a tool call, which is the same at every entry point. Start reading at `lifecycle`.

The hooks, `/mcp` and the HTTP operations only translate their formats. The MCP proxy and the clients reach these rules
through the HTTP API.
"""
