"""The agent API: the HTTP service through which agents without a Kafka client submit jobs and get their results.

To follow one request, read these modules in order:

    app.py                receives the request
    callers.py            authenticates the agent and applies its rate limits
    instances/            forwards the request if another instance answers for the agent
    operations.py         does what the request asks, with the models of `models.py`
    jobs/agent_jobs.py    writes the agent's events to Kafka, and waits for the answers
    status.py             builds the response, including the message for the model

`process.py` runs the service, to which `coding_agents/endpoints.py` adds the operations for hooks. `mcp_tools.py`
offers the jobs that workers run as MCP tools. `docs/reference/agent-api.md` describes the API for its users.
"""
