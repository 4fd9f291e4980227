"""How long a request's page takes to open after a long conversation, against one after a conversation of ten calls.

Everything runs under `sluicegate up` with default settings, so the key service decrypts each trace and records the view
in Kafka. Both conversations are in one tenant. Their pages take turns, because the speed of a shared machine drifts.
"""

from __future__ import annotations

import os
import shutil
import statistics
from typing import TYPE_CHECKING, Final
from urllib.parse import urljoin

from sluicegate import Agent, Session
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.keys.traces import CALLS_MAX
from sluicegate.web.access.url_token import add_token
from sluicegate.web.login_link import create_login_link
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.support_agent.lookup_time import run_tenant
from tests.bench.user import RESULT_SEC_MAX

if TYPE_CHECKING:
    from playwright.sync_api import Page

READ, REFUND = "job.read", "job.refund"
SHORT_CALLS: Final = 10
CALLS_AT_ONCE: Final = 10
AIM: Final = 2.0
_RULES: Final = [
    {"id": "refund", "match": {"topics": [REFUND]}, "decision": "require_approval"},
    {"id": "read", "match": {"topics": [READ]}, "decision": "allow"},
]
_MOMENTS: Final = {"responseEnd": "until the server has answered", "loadEventEnd": "until Chromium has loaded it"}
"""Fields of the browser's `PerformanceNavigationTiming`."""
_TIMING: Final = "() => performance.getEntriesByType('navigation').find(entry => entry.loadEventEnd)?.toJSON()"


def measure(results: BenchResults, *, rounds: int, count: int, long_calls: int) -> None:
    """Open each of the two pages ``count`` times in each round."""
    from playwright.sync_api import sync_playwright

    if (program := shutil.which("chromium") or shutil.which("google-chrome")) is None:
        results.texts.append(TextBlock("a request's trace", ["not measured: run `make browser`"]))
        return
    with run_tenant([{"topics": [READ, REFUND]}], _RULES) as (agent, settings), sync_playwright() as playwright:
        paths = {calls: _hold_refund(agent, calls) for calls in (long_calls, SHORT_CALLS)}
        page = playwright.chromium.launch(
            executable_path=program, args=["--no-sandbox"] * (os.geteuid() == 0)
        ).new_page()
        page.goto(create_login_link(settings, "ken"))
        page.locator("main button.main").click()
        page.locator(f"a[href*='{paths[SHORT_CALLS]}']").first.wait_for()
        _time_round(page, paths, count)  # compiles the templates and fills the browser's cache
        medians = [_time_round(page, paths, count) for _ in range(rounds)]
    for moment, words in _MOMENTS.items():
        long, short = ([one[calls, moment] for one in medians] for calls in paths)
        name = f"a request's page after {long_calls:,} calls, {words}, p50"
        results.figures.append(build_figure(name, "ms", long, f"after {SHORT_CALLS} calls", short, AIM))


def _hold_refund(agent: Agent, calls: int) -> str:
    """Read this many orders in a new conversation, propose to refund the last, and return the request's path."""
    conversation, session = f"chat-{calls}", Session(request="Please refund my lamp.")
    items = [{"name": name, "price": 64} for name in ("lamp", "rug", "sofa")]
    for first in range(0, calls, CALLS_AT_ONCE):
        orders = ({"order": f"o-{calls}-{number}", "items": items} for number in range(first, first + CALLS_AT_ONCE))
        for job in [agent.submit(READ, order, correlation_id=conversation, session=session) for order in orders]:
            job.result(RESULT_SEC_MAX)
    refund = agent.submit(REFUND, {"order": f"o-{calls}-{calls - 1}"}, correlation_id=conversation, session=session)
    judged = refund.decision()
    if not (isinstance(judged, Judged) and judged.request_id):
        raise InvariantBroken(f"the refund does not wait for a person, so nothing is measured: {judged}")
    return f"/requests/{judged.request_id}"


def _time_round(page: Page, paths: dict[int, str], count: int) -> dict[tuple[int, str], float]:
    """Return the median time in ms for each length of a conversation and each of `_MOMENTS`."""
    times_ms: dict[tuple[int, str], list[float]] = {(calls, moment): [] for calls in paths for moment in _MOMENTS}
    for calls, path in [*paths.items()] * count:
        # A link's address has the session's token. Without it, the server first sends a page that adds the token.
        page.goto(add_token(urljoin(page.url, path), page.evaluate("localStorage.token")))
        timing = page.wait_for_function(_TIMING).json_value()
        if (shown := page.locator(".trace summary .badge.good").count()) != min(calls, CALLS_MAX):
            raise InvariantBroken(f"the page shows {shown} successful calls of {calls}, so nothing is measured")
        for moment in _MOMENTS:
            times_ms[calls, moment].append(timing[moment])
    return {key: statistics.median(values) for key, values in times_ms.items()}
