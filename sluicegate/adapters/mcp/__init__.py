"""`sluicegate mcp`: a proxy in front of an MCP server that makes each tool call a job.

    MCP client ── standard input and output ── proxy ── MCP server (a local process, or HTTP)
                                                 └───── agent API

It relays JSON-RPC and uses no MCP library, so it works without extras and with any revision of the protocol.

Start reading at `proxy`, which decides what is relayed, and then `jobs`, which takes a tool call through the gate with
the help of `notes`, `results` and `output_schemas`. `command` is the entry point. `server` and `remote` connect to the
server, `listing` asks it for its tools, and `messages` parses and builds JSON-RPC.
"""
