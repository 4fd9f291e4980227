"""The HTTP client and the decorator against a real API: lost responses, odd outputs, cancellation, token safety."""

from __future__ import annotations

import asyncio
import hashlib
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import date
from decimal import Decimal
from functools import reduce
from pathlib import Path
from typing import Any
from uuid import UUID

import anyio
import httpx2
import pytest

from sluicegate.adapters import AsyncClient, Client, gated
from sluicegate.adapters.client import Refused, Unreported, new_id
from sluicegate.api.status import INCOMPLETE, MARK_WRITTEN
from sluicegate.schemas.errors import BadInput, Unavailable
from tests.support.adapters.conformance import make_png
from tests.support.fixtures.api import HELD, ApiTenant

pytestmark = pytest.mark.kafka

READ, PAY = "job.refund.read", "job.refund.pay"


@pytest.fixture
def api(api_tenant: ApiTenant) -> Iterator[Client]:
    with Client(api_tenant.url, api_tenant.token) as client:
        yield client


def inject_faults(monkeypatch: pytest.MonkeyPatch, faults: list[Any]) -> None:
    """Let each request reach the agent API, then replace its response with the next fault, unless that is None."""
    send = httpx2.HTTPTransport.handle_request

    def handle(transport: httpx2.HTTPTransport, request: httpx2.Request) -> httpx2.Response:
        answer, fault = send(transport, request), faults.pop(0) if faults else None
        if fault is not None:
            answer.close()
        if isinstance(fault, BaseException):
            raise fault
        return fault or answer

    monkeypatch.setattr(httpx2.HTTPTransport, "handle_request", handle)


def test_lost_responses_are_retried_and_the_job_runs_once(api: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each retry has the same job id and claim."""
    ran: list[Any] = []
    inject_faults(
        monkeypatch,
        [httpx2.ReadError(""), httpx2.Response(503), httpx2.Response(429), None, httpx2.ReadError("")],
    )
    assert (api.call(READ, 1, ran.append, wait_sec=0).ok, ran) == (True, [1])


def test_a_lost_report_says_that_the_job_has_run(api: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """A `Retry-After` beyond the client's limit is not waited for."""
    inject_faults(monkeypatch, [None, httpx2.Response(429, headers={"Retry-After": "3600"})])
    with pytest.raises(Unreported, match="has run"):
        api.call(READ, {}, str)


def test_without_the_api_or_with_a_wrong_token_nothing_runs(api_tenant: ApiTenant) -> None:
    """The client stops retrying and raises an error."""
    ran: list[Any] = []
    with pytest.raises(Unavailable, match="sluicegate up"):
        gated(READ, client=Client("http://127.0.0.1:1", "t", retry_sec=0.1))(lambda: ran.append(1))()
    with pytest.raises(Refused) as refused:
        Client(api_tenant.url, "wrong").call(READ, {}, ran.append)
    assert (refused.value.code, ran) == ("wrong_token", [])


@pytest.mark.parametrize("url", ["http://192.0.2.1", "http://localhost.example", "http://127.0.0.1@a.example", "a:1"])
def test_the_token_does_not_leave_the_host_in_clear(url: str) -> None:
    """The client cannot even be made."""
    with pytest.raises(BadInput, match="https://"):
        Client(url, "token")


def test_an_api_with_its_own_ca_is_trusted_only_if_the_ca_is_configured(
    api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error names the environment variable to set."""
    cert, key = str(tmp_path / "cert"), str(tmp_path / "key")
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*make.split(), "-out", cert, "-keyout", key], check=True, capture_output=True)
    with api_tenant.other_api("ca", SLUICEGATE_API_TLS_CERT=cert, SLUICEGATE_API_TLS_KEY=key) as (url, _):
        with pytest.raises(Unavailable, match="SLUICEGATE_CA_FILE"):
            Client(url, api_tenant.token).tools()
        with pytest.raises(Unavailable, match="SLUICEGATE_CA_FILE"):
            asyncio.run(AsyncClient(url, api_tenant.token).tools())
        monkeypatch.setenv("SLUICEGATE_CA_FILE", cert)
        assert Client(url, api_tenant.token).tools()["agent_id"] == "bot"
        assert asyncio.run(AsyncClient(url, api_tenant.token).tools())["agent_id"] == "bot"


def test_no_proxy_gets_the_token_of_a_local_api(api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> None:
    """The proxy may be on another host."""
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "")
    assert Client(api_tenant.url, api_tenant.token, retry_sec=0).tools()["agent_id"] == "bot"


@pytest.mark.parametrize(
    ("output", "read"),
    [
        (lambda _: {"sum": Decimal("1.50")}, '{"sum": "1.50"}'),
        (lambda _: [float("nan")], "[NaN]"),
        (lambda _: "a\ud800", "a\ud800"),
        (lambda _: "x" * 950_000 + " end", "xxx end"),
        (
            lambda _: reduce(lambda inner, _: [inner], range(300), list[Any]()),
            "has run, but its output cannot be reviewed: `$[0][0]",
        ),
    ],
)
def test_any_output_is_reported_as_a_job_that_ran(api: Client, output: Callable[[Any], Any], read: str) -> None:
    """A reported failure would make the caller run the job again."""
    status = api.call(READ, {}, output)
    assert (status.state, read in status.text, status.ok) == ("succeeded", True, "cannot" not in read), status


@pytest.mark.parametrize(
    ("topic", "answers", "state"), [(PAY, 0, "withdrawn"), (READ, 0, "failed"), (READ, 1, "succeeded")]
)
def test_ctrl_c_leaves_no_job_open(
    api: Client, monkeypatch: pytest.MonkeyPatch, topic: str, answers: int, state: str
) -> None:
    """The interrupt comes while the call waits, while its grant is in transit, or while it reports."""
    job_id = new_id()
    inject_faults(monkeypatch, [*[None] * answers, KeyboardInterrupt()])
    with pytest.raises(KeyboardInterrupt):
        api.call(topic, {}, str, job_id=job_id, wait_sec=0)
    assert api.get(job_id, wait_sec=5).state == state


def test_a_cancelled_call_leaves_no_job_open(api_tenant: ApiTenant, api: Client) -> None:
    """While it waits and while it runs. One client serves one event loop after another."""
    shared, key, running = AsyncClient(api_tenant.url, api_tenant.token), new_id(), asyncio.Event()

    async def forever() -> None:
        running.set()
        await asyncio.Future()

    async def cancel(topic: str, when: Any) -> None:
        async with asyncio.timeout(15), anyio.create_task_group() as tasks:
            tasks.start_soon(gated(topic, client=shared)(forever).once(key))
            await when
            tasks.cancel_scope.cancel()

    asyncio.run(cancel(PAY, asyncio.to_thread(api_tenant.request, key)))
    asyncio.run(cancel(READ, running.wait()))
    assert [api.get(f"{topic}:{key}", wait_sec=5).state for topic in (PAY, READ)] == ["withdrawn", "failed"]


def test_an_async_function_waits_for_the_person(api_tenant: ApiTenant) -> None:
    """The person can edit a default too."""

    @gated(PAY, client=AsyncClient(api_tenant.url, api_tenant.token))
    async def pay(order: str, /, *notes: str, amount: int = 900, **more: int) -> Any:
        return [notes, amount, more]

    async def both(order: str) -> Any:
        return await asyncio.gather(
            pay(order, "a", b=1), asyncio.to_thread(api_tenant.approve, order, edits={"amount": 5})
        )

    assert asyncio.run(both(new_id()))[0].output == [("a",), 5, {"b": 1}]


def test_a_key_names_one_job_of_one_topic(api: Client) -> None:
    """A function of another topic cannot use the job's grant."""
    ran: list[Any] = []
    read = gated(READ, client=api)(lambda: ran.append(1)).once(new_id())
    assert (read() == read(), ran) == (True, [1])
    with pytest.raises(BadInput, match="no call of"):
        gated(PAY, client=api)(lambda: None).resume(read().job_id)


@pytest.mark.parametrize("function", [lambda: (yield), lambda self: self])
def test_a_generator_or_a_method_is_refused_when_it_is_decorated(function: Callable[..., Any]) -> None:
    """Its output, or its object, is not JSON."""
    with pytest.raises(BadInput):
        gated(READ)(function)


def test_an_async_function_is_cancelled_at_its_time_limit(api_tenant: ApiTenant) -> None:
    """It ends as a failure that was reported."""

    @gated(PAY, client=AsyncClient(api_tenant.url, api_tenant.token), wait_sec=0)
    async def forever() -> None:
        await asyncio.Future()

    job_id = asyncio.run(forever()).job_id
    api_tenant.approve(job_id, constraints={"max_runtime_sec": 1})
    status = asyncio.run(asyncio.wait_for(forever.resume(job_id), 10))
    assert (status.state, type(status.error)) == ("failed", TimeoutError)


def test_a_call_that_is_cancelled_again_and_again_is_withdrawn(api_tenant: ApiTenant) -> None:
    """After Ctrl-C a framework cancels its tasks, and then the event loop cancels what is left."""
    job_id = new_id()

    async def cancel() -> None:
        call = asyncio.ensure_future(
            AsyncClient(api_tenant.url, api_tenant.token).call(PAY, {}, asyncio.sleep, job_id=job_id)
        )
        await asyncio.to_thread(api_tenant.request, job_id)
        while not call.done():
            call.cancel()
            await asyncio.sleep(0)

    asyncio.run(cancel())
    assert Client(api_tenant.url, api_tenant.token).get(job_id, wait_sec=0).state == "withdrawn"


def test_typed_arguments_arrive_after_an_approval_in_another_process(api_tenant: ApiTenant, api: Client) -> None:
    """That process has only the log."""
    arguments = (
        UUID(int=7),
        Decimal("19.90"),
        date(2026, 3, 1),
        b"\x00\xff",
        float("inf"),
        "\ud83d",
        {"b": 1, "a": (2,)},
    )
    job_id = gated(PAY, client=api, wait_sec=0)(lambda *values: len(values))(*arguments).job_id
    api_tenant.approve(job_id)
    resumed = f"gated({PAY!r})(lambda *values: ascii(values)).resume({job_id!r})"
    program = f"from sluicegate.adapters import gated; print({resumed}.output)"
    printed = subprocess.check_output(
        [sys.executable, "-c", program], env=api_tenant.environment, text=True, timeout=120
    )
    assert printed.strip() == ascii(arguments)


def test_an_argument_that_is_changed_while_its_call_waits_runs_as_it_was_approved(
    api_tenant: ApiTenant, api: Client
) -> None:
    """The caller still has the object."""
    pay, order = gated(PAY, client=api, wait_sec=0)(lambda order: order["total"]), {"total": 5}
    job_id = pay(order).job_id
    api_tenant.approve(job_id)
    order["total"] = 900
    assert pay.resume(job_id).output == 5


def test_a_large_picture_is_approved_by_its_hash(api_tenant: ApiTenant, api: Client) -> None:
    """A process with only the log cannot run the call. Large text is refused, because nobody could read it."""
    picture, ran = make_png(600_000), list[Any]()
    here, elsewhere = (api.call(PAY, {"logo": picture}, ran.append, wait_sec=0).job_id for _ in range(2))
    assert hashlib.sha256(picture).hexdigest() in str(api_tenant.request(here).payload)
    for job_id in (here, elsewhere):
        api_tenant.approve(job_id)
    assert (api.resume(here, ran.append).ok, ran == [{"logo": picture}]) == (True, True)
    assert "make the call again" in api.start(elsewhere).text
    with pytest.raises(Refused, match="payload_bytes_max"):
        api.call(READ, "a line\n" * 50_000, ran.append)


@pytest.mark.parametrize("choice", ["release", "release_redacted"])
def test_a_held_output_comes_whole_after_its_release(api_tenant: ApiTenant, api: Client, choice: str) -> None:
    """The log has neither its picture nor its text. A key at the very end of the text is found."""
    picture, text = make_png(50_000), "a line\n" * 140_000
    status = api.call(READ, {}, lambda _: {"logo": picture, "log": text + HELD}, wait_sec=0)
    assert status.state == "output_held"
    api_tenant.ken.approve(api_tenant.request(status.job_id).request_id, "a test key", choice=choice)
    output = api.resume(status.job_id, str).output
    assert (output == {"logo": picture, "log": text + (HELD if choice == "release" else "[REDACTED]")}) is True


@pytest.mark.parametrize("output", [{"logo": make_png(50_000), "key": HELD}, "a line\n" * 140_000 + HELD], ids="ab")
def test_an_output_with_parts_missing_is_no_success(api_tenant: ApiTenant, api: Client, output: Any) -> None:
    """A caller with only the log is told that parts are missing, so it cannot mistake a hash for the output."""
    job_id = api.call(READ, {}, lambda _: output, wait_sec=0).job_id
    api_tenant.ken.approve(api_tenant.request(job_id).request_id, "a test key", choice="release")
    elsewhere = api.wait(job_id)
    assert (elsewhere.state, elsewhere.review, elsewhere.ok) == ("succeeded", "incomplete", False)
    assert elsewhere.text.startswith(INCOMPLETE)
    here = api.resume(job_id, str)
    assert (here.ok, here.output == output, INCOMPLETE in here.message) == (True, True, False)


def test_a_second_report_gets_nothing_past_review(api: Client) -> None:
    """Only the output that was reviewed is given back."""
    job_id = api.call(READ, {}, lambda _: "harmless").job_id
    assert api.report(job_id, HELD).output == "harmless"


def test_a_binary_part_counts_against_the_limit_of_a_grant(api: Client) -> None:
    """The full size counts, not the size of its summary."""
    limit: dict[str, Any] = {"wait_sec": 0, "enforces": ["max_affected_rows"]}
    assert api.call("job.refund.export", {}, lambda _: make_png(9_000), **limit).state == "output_held"


def test_writing_back_a_redaction_mark_is_denied_with_advice(api: Client) -> None:
    """The denial applies right after the read, so the file keeps its password."""
    ran: list[Any] = []
    read = api.call("job.plain.cat", {}, lambda _: "PORT=80\nSMTP_PASSPHRASE=Tr4mway-Depot9\n").output
    status = api.call("job.plain.write", {"content": read.replace("80", "8080")}, ran.append)
    assert (status.state, status.text, ran) == ("denied", MARK_WRITTEN, [])
