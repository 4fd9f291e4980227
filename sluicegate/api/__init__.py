"""The agent API: requests, answers, errors, limits and the OpenAPI document."""
