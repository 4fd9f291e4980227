"""The HTTP proxy through which a handler reaches only the hosts in its grant's `network_allowlist`.

Start reading at `proxy`, which serves the connections. For each request, `requests` parses it, `allowlist` decides
whether its host is allowed, and `upstream` resolves the name and connects.
"""
