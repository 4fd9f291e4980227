"""The HTTP client for Sluicegate's own requests, such as those to a witness or an OIDC provider."""

from __future__ import annotations

import ssl
from functools import cached_property

import httpx2

from sluicegate.outbound.proxies import is_local_url


def create_client(verify: ssl.SSLContext | bool = True, *, uses_proxy: bool = True) -> httpx2.Client:
    """Return a client that uses the environment's proxy only for other machines. The caller closes it.

    Args:
        verify: The certificates to trust. By default those of the system, or those in `SSL_CERT_FILE`.
        uses_proxy: False to reach every host directly.
    """
    return httpx2.Client(transport=_Router(verify) if uses_proxy else httpx2.HTTPTransport(verify=verify))


class _Router(httpx2.BaseTransport):
    """Chooses the way for each request, because a provider's documents can name further hosts."""

    def __init__(self, verify: ssl.SSLContext | bool) -> None:
        self._tls = httpx2.create_ssl_context(verify)
        self._direct = httpx2.HTTPTransport(verify=self._tls)

    @cached_property
    def _proxied(self) -> httpx2.Client:
        """Created at its first use, because a proxy that httpx2 cannot use must not prevent local requests."""
        return httpx2.Client(verify=self._tls)

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        if is_local_url(str(request.url)):
            return self._direct.handle_request(request)
        return self._proxied.send(request, stream=True)

    def close(self) -> None:
        self._direct.close()
        if "_proxied" in vars(self):
            self._proxied.close()
