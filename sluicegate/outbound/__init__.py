"""Create every HTTP client that could use a proxy, so that no request to this machine goes through one.

Most libraries send even a request for `127.0.0.1` to the proxy in `HTTP_PROXY`. Such a request often has no TLS, so the
proxy would read its token and its content. `make check` therefore forbids creating these clients anywhere else. Other
code may still use `http.client` and httpx2's transports, which never look for a proxy.

- `proxies.py` says which hosts are this machine.
- `client.py` has the client for our own requests, and `endpoint.py` the leaner transports of the adapters.
- `libraries.py` and `clickhouse.py` create the clients of other libraries.
"""
