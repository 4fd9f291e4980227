"""With a company's proxy in the environment, each real client still reaches a server on this machine directly."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final
from unittest.mock import patch

import pytest

from sluicegate.model_reviewer.judge import Judge
from sluicegate.outbound import libraries
from sluicegate.outbound.clickhouse import connect_clickhouse
from sluicegate.outbound.client import create_client
from sluicegate.outbound.proxies import build_exemption, is_local_url
from sluicegate.processors.notify.channels import post
from tests.support.servers.recording_server import RecordingServer
from tests.support.worlds.probe_world import ProbeWorld, probe_files

URL_VARIABLES: Final = ("OPENAI_BASE_URL", "VAULT_ADDR", "AWS_ENDPOINT_URL", "OTEL_EXPORTER_OTLP_ENDPOINT")
OTHER_VARIABLES: Final = ("OPENAI_API_KEY", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION")


def ask_model(_url: str) -> None:
    policy = ProbeWorld(probe_files(model={"model": "openai-chat:local"})).policy
    Judge(policy.desk.models["screener"], policy).answer("job.support.refund", {"usd": 14}, "Refund 14 USD")


CLIENTS: Final[dict[str, Callable[[str], object]]] = {
    "own": lambda url: create_client().get(url),
    "webhook": lambda url: asyncio.run(post(url, b"", {})),
    "clickhouse": connect_clickhouse,
    "registry": lambda url: libraries.create_registry_client({"url": url}).get_subjects(),
    "otlp": lambda _: libraries.create_span_exporter().export([]),
    "vault": lambda _: libraries.create_vault_client().read("a"),
    "aws": lambda _: libraries.create_aws_client("kms").list_keys(),
    "slack": lambda url: libraries.create_slack_client("token", f"{url}/").api_test(),
    "model": ask_model,
}


@pytest.fixture
def proxy() -> Iterator[RecordingServer]:
    others = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    # urllib would keep its first proxy for all later tests.
    with RecordingServer() as proxy, patch.dict(os.environ, others, clear=True), patch("urllib.request._opener", None):
        os.environ.update(HTTP_PROXY=proxy.url, ALL_PROXY=proxy.url, NO_PROXY="intranet.example")
        yield proxy


@pytest.mark.slow
@pytest.mark.parametrize("name", CLIENTS)
def test_only_requests_to_other_machines_use_the_proxy(proxy: RecordingServer, name: str) -> None:
    """Both servers refuse each request, which every library reports with an error of its own."""
    with RecordingServer() as local:
        for url in (local.url, "http://far.invalid:8000"):
            assert proxy.targets == []
            os.environ.update(dict.fromkeys(URL_VARIABLES, url) | dict.fromkeys(OTHER_VARIABLES, "test"))
            with suppress(Exception):
                CLIENTS[name](url)
    assert (bool(local.targets), bool(proxy.targets)) == (True, True)


def test_the_answer_of_another_machine_can_be_read(proxy: RecordingServer) -> None:
    """It passes through two clients."""
    with create_client() as client:
        assert "Error code: 400" in client.get("http://far.invalid").text


@pytest.mark.parametrize("host", ["LOCALHOST.", "a.localhost", "127.1", "[::1]", "[::ffff:127.0.0.1]", "a:b@0.0.0.0"])
def test_each_spelling_of_this_machine_is_local(host: str) -> None:
    """The same text in another part of a URL does not count."""
    assert (is_local_url(f"http://{host}:80/"), is_local_url(f"http://a.example/@{host}")) == (True, False)


@pytest.mark.parametrize(("before", "after"), [("", "localhost"), ("a.example", "a.example,localhost"), ("*", "*")])
def test_the_users_exemptions_stay(before: str, after: str) -> None:
    """Libraries differ in which spelling of the variable they prefer, so both are set."""
    assert build_exemption("localhost", {"HTTP_PROXY": "a", "NO_PROXY": before}) == {
        "no_proxy": after,
        "NO_PROXY": after,
    }
