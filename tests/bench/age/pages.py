"""A check for every page of the web UI and every GET route of its JSON API.

`list_page_checks` fails if the web UI has a GET route that is neither in `PAGES` nor in `NOT_ABOUT_THE_LOG`. The POST
routes send the same verdicts and commands as the command line, whose checks cover them.
"""

from __future__ import annotations

import html
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import httpx2

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web import login
from sluicegate.web.app import HTML_ROUTES
from sluicegate.web.pages.json_api import API_ROUTES
from tests.bench.age import policy
from tests.bench.age.checking import Check, Subject, WrongAnswer, expect, to_day
from tests.bench.age.known import Job
from tests.bench.age.running import Cost
from tests.bench.age.scenes import VERDICT_REASON

NOT_ABOUT_THE_LOG: Final = {
    "/login": "a form",
    login.OIDC_START_PATH: "talks to the identity provider",
    login.OIDC_CALLBACK_PATH: "talks to the identity provider",
    "/manifest.json": "static",
    "/worker.js": "static",
    "/settings": "the settings of the browser",
    "/parts": "static examples of the components",
    "/outbox": "the verdicts that this process has yet to send",
    "/playground": "a form",
    "/requests/{request_id}/images/{digest}": "a part of the request that `/requests/{request_id}` finds",
    "/policy/proposal.zip": "the files that `/policy/proposal` shows",
    "/api/openapi.json": "static",
    "/audit": "a form",
    "/project": "exists only in a tenant of `sluicegate dev`",
    "/audit/report": "the report of `audit report`, which has its own check",
    "/audit/report.css": "static",
}
PAGE_JOBS: Final = 50


class Browser:
    """The lead reviewer's view of the web UI."""

    def __init__(self, subject: Subject, client: httpx2.Client) -> None:
        self.subject, self.known, self._client = subject, subject.known, client

    def get(self, path: str, label: str = "") -> httpx2.Response:
        """Fetch a page. Its time is noted under ``label``. Raises WrongAnswer for an error."""
        began = time.monotonic()
        response = self._client.get(path, follow_redirects=True)
        self.subject.costs[f"page {label or path}"].append(Cost(time.monotonic() - began, 0.0, 0.0))
        if not response.is_success:
            raise WrongAnswer(f"{path} answered with {response.status_code}: {response.text[-300:]}")
        return response

    def shows(self, path: str, *texts: str, label: str = "") -> None:
        """Raise WrongAnswer unless a page has all these texts."""
        page = html.unescape(self.get(path, label).text)
        expect(f"the texts that {path} lacks", [text for text in texts if text not in page], [])

    def get_recent_job(self, scene: str) -> Job:
        """Return the newest job of a scene. Raises WrongAnswer if the cached tenant is too old to have recent jobs."""
        if now_ms() - self.subject.end_ms > 25 * DAY_MS:
            raise WrongAnswer("the cached tenant is almost a month old, so nothing in it is recent; delete it")
        return self.known.find_job(scene, newest=True)


def _check_job_list(browser: Browser) -> None:
    """The index keeps 90 days. Each filter is asked for the period, and read to its end."""
    since_ms = browser.subject.since_ms
    filters = {
        "outcome=failed": "outcome = 'failed'",
        "decision=DENY": "decision = 'DENY'",
        f"agent={policy.APPRENTICE}": f"agent_id = '{policy.APPRENTICE}'",
        "amount_above=1500": "amount_usd > 1500",
        "quarantined=yes": "scene IN ('released', 'destroyed')",
    }
    for query, condition in filters.items():
        found, after = [], ""
        while after is not None:
            page = browser.get(f"/api/jobs?{query}&from={since_ms}&after={after}", f"/api/jobs?{query}").json()
            found += [[job["job_id"], job["outcome"]] for job in page["jobs"]]
            after = page["after"]
        sql = f"SELECT job_id, outcome FROM jobs WHERE {condition} AND at_ms >= ? ORDER BY at_ms DESC"
        expect(f"the jobs with {query}", found, browser.known.rows(sql, since_ms))


def _check_jobs_page(browser: Browser) -> None:
    newest = browser.known.rows(f"SELECT job_id FROM jobs ORDER BY at_ms DESC LIMIT {PAGE_JOBS // 2}")
    browser.shows("/jobs", *(job_id for (job_id,) in newest[:10]))
    refund = browser.get_recent_job("refund")
    browser.shows(
        f"/jobs?day={to_day(refund.at_ms)}&agent={refund.agent_id}&topic={refund.topic}",
        refund.job_id,
        label="/jobs?day",
    )
    browser.shows(f"/jobs?words={refund.job_id}", f"/jobs/{refund.job_id}", "Refund order", label="/jobs?words")


def _check_job_page(browser: Browser) -> None:
    for age, job in (("old", browser.known.find_job("denied")), ("recent", browser.get_recent_job("denied"))):
        path = f"/jobs/{job.job_id}?agent={job.agent_id}&events=yes"
        browser.shows(path, job.job_id, VERDICT_REASON, label=f"/jobs/ID, {age}")


def _check_export(browser: Browser) -> None:
    refund = browser.get_recent_job("refund")
    browser.shows(f"/jobs.csv?day={to_day(refund.at_ms)}&agent={refund.agent_id}", refund.job_id, label="/jobs.csv")


def _check_run_page(browser: Browser) -> None:
    run_id, agent_id = browser.known.list_others("run")[-1]
    browser.shows(f"/runs/{run_id}", agent_id, "Completed", label="/runs/ID")


def _check_timeline(browser: Browser) -> None:
    events = browser.get(
        f"/api/jobs/{browser.known.find_job('failed').job_id}/timeline", "/api/jobs/ID/timeline"
    ).json()
    expect("how the job ended", [event["outcome"] for event in events if event["type"] == "Closed"], ["failed"])


def _check_request(path: str, browser: Browser) -> None:
    job = browser.get_recent_job("approved")
    browser.shows(path.format(request_id=job.request_id), job.job_id, str(job.amount_usd), label=path)


def _check_trace(browser: Browser) -> None:
    job = browser.get_recent_job("approved")
    calls = browser.get(f"/api/requests/{job.request_id}/trace").json()["calls"]
    expect("the other agents in a trace", {call["agent_id"] for call in calls} - {job.agent_id}, set())


def _check_permits(path: str, browser: Browser) -> None:
    job = browser.get_recent_job("remembered")
    permits: list[dict[str, Any]] = browser.get("/api/permits").json()
    own = [permit for permit in permits if permit["job_id"] == job.job_id]
    expect("the uses of the newest permit", [permit["use_count"] for permit in own], [1])
    browser.shows(path.format(permit_id=own[0]["permit_id"]), job.agent_id, label=path)


def _check_board_jobs(browser: Browser) -> None:
    job = browser.get_recent_job("denied")
    span = f"from={job.at_ms}&to={job.at_ms + 35 * 60_000}"
    browser.shows(f"/board/jobs?which=ended&of=denied&{span}", job.job_id, label="/board/jobs")


def _check_board(browser: Browser) -> None:
    for period in ("", "?period=week", "?period=month"):
        browser.shows(f"/board{period}", *(person.title() for person in policy.APPROVERS))


def _check_board_figures(browser: Browser) -> None:
    board = browser.get("/api/board").json()
    expect("the waiting requests", board["waiting"], 0)
    expect("the people", sorted(person["person"] for person in board["people"]), sorted(policy.PEOPLE))


def _check_policy(browser: Browser) -> None:
    active, _ = browser.known.list_others("policy")[-1]
    browser.shows("/policy", active, policy.REFUND_RULE)


def _shows(path: str, *texts: str) -> Callable[[Browser], None]:
    return lambda browser: browser.shows(path, *texts)


def _equals(path: str, field: str, expected: Any) -> Callable[[Browser], None]:
    def check(browser: Browser) -> None:
        answer = browser.get(path).json()
        expect(path, answer[field] if field else answer, expected)

    return check


PAGES: Final[dict[str, Callable[[Browser], None]]] = {
    "/": _shows("/", policy.LEAD.title()),
    "/next": _shows("/next", policy.LEAD.title()),
    "/several": lambda browser: _check_request("/several?id={request_id}", browser),
    "/requests/{request_id}": partial(_check_request, "/requests/{request_id}"),
    "/me": _shows("/me", policy.LEAD.title()),
    "/permits": partial(_check_permits, "/permits"),
    "/permits/{permit_id}": partial(_check_permits, "/permits/{permit_id}"),
    "/jobs": _check_jobs_page,
    "/jobs/{job_id:path}": _check_job_page,
    "/jobs.csv": _check_export,
    "/runs/{run_id:path}": _check_run_page,
    "/board": _check_board,
    "/board/jobs": _check_board_jobs,
    "/agents": _shows("/agents", policy.AGENTS[0], policy.APPRENTICE),
    "/agents/{agent_id:path}": _shows(f"/agents/{policy.APPRENTICE}", "a good month"),
    "/policy": _check_policy,
    "/policy/draft": _shows("/policy/draft", "rules.yaml"),
    "/policy/suggestions": _shows("/policy/suggestions", policy.LEAD.title()),
    "/policy/file": _shows("/policy/file?name=rules.yaml", policy.REFUND_RULE),
    "/policy/files.zip": _shows("/policy/files.zip", "rules.yaml"),
    "/policy/proposal": _shows("/policy/proposal", policy.LEAD.title()),
    "/control": _shows("/control", policy.LEAD.title()),
    "/api/me": _equals("/api/me", "id", policy.LEAD),
    "/api/requests": _equals("/api/requests", "", []),
    "/api/requests/{request_id}": partial(_check_request, "/api/requests/{request_id}"),
    "/api/requests/{request_id}/trace": _check_trace,
    "/api/board": _check_board_figures,
    "/api/permits": partial(_check_permits, "/api/permits"),
    "/api/jobs": _check_job_list,
    "/api/jobs/{job_id:path}/timeline": _check_timeline,
    "/api/control": _equals("/api/control", "paused", []),
}


def _check_page(path: str, subject: Subject) -> None:
    with subject.tenant.log_in() as client:
        PAGES[path](Browser(subject, client))


def list_page_checks() -> dict[str, Check]:
    """Return the checks by name. Raises InvariantBroken unless they and the exceptions equal the web UI's routes."""
    routes = {route.path for route in (*HTML_ROUTES, *API_ROUTES) if route.method == "GET"}
    if differing := routes ^ {*PAGES, *NOT_ABOUT_THE_LOG}:
        raise InvariantBroken(f"these routes have no check, or do not exist: {sorted(differing)}; see {__name__}")
    return {f"page {path}": partial(_check_page, path) for path in PAGES}
