"""Create the HTTP clients of other libraries, so that they reach a server on this machine without a proxy.

Each function imports its library, which may be slow to load or not installed. Options and errors are the library's.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from sluicegate.outbound.proxies import exempt_if_local, is_local_url
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    import aiohttp
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from opentelemetry.sdk.trace.export import SpanExporter
    from pydantic_ai.models import Model
    from slack_sdk import WebClient
    from slack_sdk.socket_mode.builtin import SocketModeClient


def create_aiohttp_session(url: str, **options: Any) -> aiohttp.ClientSession:
    """Return a session for requests to this URL only."""
    import aiohttp

    exempt_if_local(url)
    return aiohttp.ClientSession(trust_env=True, **options)


def create_registry_client(config: dict[str, Any]) -> SchemaRegistryClient:
    """Return the client of a schema registry."""
    from confluent_kafka.schema_registry import SchemaRegistryClient

    for url in config["url"].split(","):
        exempt_if_local(url)
    return SchemaRegistryClient(config)


def create_span_exporter() -> SpanExporter:
    """Return an OTLP exporter, as the `OTEL_*` variables configure it."""
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter

    url = os.environ.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") or os.environ.get("OTEL_EXPORTER_OTLP_ENDPOINT")
    exempt_if_local(url or "http://localhost")
    return OTLPSpanExporter()


def create_vault_client(**options: Any) -> Any:
    """Return a client for the Vault in `VAULT_ADDR`."""
    import hvac

    client = hvac.Client(**options)
    exempt_if_local(client.url)
    return client


def create_aws_client(service: str, **options: Any) -> Any:
    """Return a client for a service of AWS."""
    import boto3

    client = boto3.Session().client(service, **options)
    # Only the client knows which of many settings names its address, but by then it has chosen its proxy.
    if exempt_if_local(client.meta.endpoint_url):
        client.close()
        client = boto3.Session().client(service, **options)
    return client


def create_model(name: str) -> Model:
    """Return Pydantic AI's client for `provider:model`."""
    from pydantic_ai.models import infer_model

    exemptions = os.environ.get("no_proxy")  # libraries prefer this spelling
    model = infer_model(name)
    # Only the client knows its address, but by then it has chosen its proxy. Another thread may exempt the host first.
    exempt_if_local(model.base_url or "")
    return model if os.environ.get("no_proxy") == exemptions else infer_model(name)


def create_maven_context(mirrors: dict[str, str], **options: Any) -> Any:
    """Return jgo's downloader. It tries the URLs in ``mirrors`` before its default repository."""
    from jgo.maven import MavenContext

    for url in mirrors.values():
        exempt_if_local(url)
    return MavenContext(remote_repos={**mirrors, **MavenContext().remote_repos} if mirrors else None, **options)


def create_slack_client(token: str, url: str, **options: Any) -> WebClient:
    """Return a client for Slack's API at this URL. Raises BadInput if a local URL would go through the proxy."""
    from urllib.request import proxy_bypass

    from slack_sdk import WebClient

    client = WebClient(token, base_url=url, **options)
    if client.proxy and is_local_url(url):
        exempt_if_local(url)
        client.proxy = None
        if not proxy_bypass(urlsplit(url).netloc):  # urllib does not recognise an IPv6 address in `NO_PROXY`
            raise BadInput("requests to the local `url` of Slack would go to your proxy; use `localhost` as its host")
    return client


def create_slack_socket(app_token: str, client: WebClient, **options: Any) -> SocketModeClient:
    """Return a client for Slack's Socket Mode, which uses a proxy only if ``client`` does."""
    from slack_sdk.socket_mode.builtin import SocketModeClient

    socket = SocketModeClient(app_token, web_client=client, **options)
    socket.proxy = client.proxy
    return socket
