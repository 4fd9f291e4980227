"""The HTTP door for agents: requests, answers, errors, limits and the OpenAPI document."""
