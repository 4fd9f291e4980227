"""The pages about agents, and the board."""

from __future__ import annotations

import datetime
import html
import json
import re
from collections.abc import Iterator
from contextlib import closing
from functools import reduce
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
import yaml

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Command, IncidentRecorded, Refused, RequestOpened
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.listener import with_listener
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.web.index.board import BoardQueries
from sluicegate.web.site.charts import build_day_buckets, build_hour_buckets
from sluicegate.web.site.language import UserLocale, use_locale
from sluicegate.web.site.permissions import ActivePolicy
from tests.bench.page.history import DAY_MS, History
from tests.support.policies.audits import ALL, find
from tests.support.policies.autonomy import files, run, set_level
from tests.support.web.agent_scores import RICH, Follower
from tests.support.web.agents_world import level_changed, record_command, simulate_month
from tests.support.web.app import HOSTILE, send
from tests.support.web.web_world import WebUi, journal
from tests.support.worlds.world import CODEC, OPERATOR, World


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


def raise_unavailable(*_: Any) -> None:
    raise Unavailable("it does not answer")


def test_ones_own_agents_come_first_and_the_others_are_found(web_ui: WebUi) -> None:
    """Each agent is on one page; a search looks at the owner's name, too."""
    documents = json.loads(json.dumps(dict(web_ui.policy.bundle.documents)))
    more = [{"id": f"a{n}", "owner": "mei", "version": "1", "key": {"kind": "hmac"}} for n in range(60)]
    documents["agents.yaml"]["agents"] += more
    web_ui.policy = ActivePolicy(json.dumps(documents))
    ken = web_ui.browser("ken")
    first, second, actual = (
        re.findall(r'href="/agents/(.+?)"', ken.get(f"/agents?{query}").text)
        for query in ("", "page=2", "words=TANAKA+a59")
    )
    assert (first[:4], len(first), actual) == (["researcher", "supporter", "workflow/refund", "a0"], 50, ["a59"])
    assert sorted(first + second) == sorted(web_ui.policy.compiled.agents)
    assert "Owner: Ken Adeyemi" in ken.get("/agents/workflow/refund").text


def test_only_commands_that_took_effect_are_shown(web_ui: WebUi) -> None:
    """Not a forged one, a copy, a refused one, or one about another agent."""
    world = World()
    for key, reason in ((Ed25519Signer(OPERATOR.key_id, b"x" * 32), "forged"), (OPERATOR, "real"), (OPERATOR, "copy")):
        command = Command(
            command_id="c", kind="stop", scope="agent:deployer", by=OPERATOR.key_id, reason=f"why-{reason}"
        )
        world.signed(key, COMMANDS, command.scope, command)
    world.command("set_level", "agent:deployer", level=100, reason="why-refused")
    world.command("pause", "agent:cleaner", reason="why-other")
    world.command("pause", reason="why-all")
    reduce(
        with_listener(world.fold, CODEC, web_ui.app_state.commands.accept), world.log.records(COMMANDS), ControlState()
    )
    text = web_ui.browser("ken").get("/agents/deployer").text
    assert re.findall(r"operator/olga: <q[^>]*>why-(\w+)", text) == ["all", "real"]


def test_a_wider_pause_is_shown_to_the_agents_that_it_covers(web_ui: WebUi) -> None:
    """With its reason; the others may work."""
    web_ui.desk.apply(*History().job("j", agent="researcher", topic="job.crm.read"))
    record_command(web_ui, "pause", "topic:job.crm.*", "The CRM moves")
    covered, other = (web_ui.browser("ken").get(f"/agents/{item}").text for item in ("researcher", "deployer"))
    for expected in ("Its jobs in topic:job.crm.* are paused", "The CRM moves"):
        assert (expected in covered, expected in other) == (True, False)


def test_refusals_are_counted_and_quoted_and_push_no_command_out(web_ui: WebUi) -> None:
    """Of an unsigned intent only the code is shown: anybody may have written it."""
    now_ms = web_ui.app_state.clock()
    record_command(web_ui, "stop", "agent:deployer", "It loops", DAY_MS)
    same: dict[str, Any] = {"job_id": "", "agent_id": "deployer", "subject": "intent", "incident": False}
    for hour in range(20):
        at = journal(now_ms - hour * 3_600_000)
        web_ui.desk.apply(Refused(**at, **same, code="in_flight_max", message=HOSTILE, authenticated=True))
    web_ui.desk.apply(Refused(**journal(now_ms), **same, code="unsigned", message="call me", authenticated=False))
    text = web_ui.browser("ken").get("/agents/deployer").text
    assert all(item in text for item in ("It loops", "Refused 20 times", "could not be verified", "Show older ones"))
    assert not any(item in text for item in ("call me", "<script>alert", "\u202e"))


def test_a_level_that_waits_for_the_next_job_is_shown(web_ui: WebUi) -> None:
    """After a new version, and after an operator's command, until the gate has applied it."""
    ken = web_ui.browser("ken")

    def shown() -> tuple[list[str], bool]:
        text = ken.get("/agents/apprentice").text
        return re.findall(r"Level (\d)</h2>", text), "counted from zero" in text

    web_ui.desk.apply(level_changed(1, "promoted", 1, "signed off", agent_version="old"))
    assert shown() == (["0"], True)
    record_command(web_ui, "set_level", "agent:apprentice", "known", level=1)
    assert shown() == (["1"], True)
    web_ui.desk.apply(level_changed(2, "demoted", 0, "safety incident", control_offset=10**9))
    assert shown() == (["0"], False)


def test_the_page_puts_the_gates_figures_into_words(web_ui: WebUi) -> None:
    """It shows the progress to the next level in each domain, the pending sign-off, and the error estimate."""
    levels = RICH + 'domains: {pay: ["job.pay.*"]}'
    world = World(files(**{"levels.yaml": levels, "audit-policy.yaml": ALL}))
    set_level(world, 1, domain="pay")
    for number, topic in enumerate(["job.crm.read"] * 3 + ["job.pay.bill"]):
        run(world, f"j{number}", topic)
    find(world, "j3", "wrong", "mia")
    find(world, "j0", "correct", "mia")
    Follower(web_ui.index).follow(world)
    web_ui.policy = ActivePolicy(
        json.dumps({**web_ui.policy.bundle.documents, "apprenticeship.yaml": yaml.safe_load(levels)}).replace(
            '"1.4"', '"1"'
        )
    )
    web_ui.app_state.clock = lambda: world.log.clock_ms
    text = web_ui.browser("ken").get("/agents/deployer").text.replace("&nbsp;", " ")
    assert re.search(
        "(?s)About 50 %.*between 25 % and 75 %.*level 1 is waiting for a sign-off.*Level 1 in pay.*"
        "3 more successful jobs for level 2.*0 of 10.*2 more errors in a row would demote.*to level 0.*more than 30 %",
        text,
    )


def test_an_agent_that_has_left_the_policy_keeps_its_page(web_ui: WebUi) -> None:
    """And a policy without levels shows none."""
    web_ui.desk.apply(*History().job("j", agent="gone"))
    documents = {name: item for name, item in web_ui.policy.bundle.documents.items() if name != "apprenticeship.yaml"}
    web_ui.policy = ActivePolicy(json.dumps(documents))
    gone, *others = (web_ui.browser("ken").get(f"/agents{path}").text for path in ("/gone", "/deployer", ""))
    assert "Not in the policy" in gone
    assert all("Rosa Lindqvist" in other and "Level" not in other for other in others)


def test_only_an_operator_with_a_reason_can_send_a_command(web_ui: WebUi) -> None:
    """Other users are shown whom to ask."""
    assert "Ask Rosa Lindqvist." in web_ui.browser("ken").get("/agents/supporter").text
    tries = [("ken", "pause", "x"), ("rosa", "pause", " "), ("rosa", "erase", "x"), ("rosa", "revoke", "leak")]
    codes = [send(web_ui, who, "/agents/supporter", word=word, reason=why).status_code for who, word, why in tries]
    assert (codes, web_ui.control_client.sent_commands) == (
        [403, 400, 400, 200],
        [("rosa", "revoke", "agent:supporter", "leak")],
    )


def test_a_command_that_fails_keeps_its_reason(web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing typed is lost."""
    monkeypatch.setattr(web_ui.control_client, "send_command", raise_unavailable)
    answer = send(web_ui, "rosa", "/agents/supporter", word="pause", reason="It loops")
    assert (answer.status_code, 'value="It loops"' in answer.text) == (503, True)


def test_a_bad_address_is_explained(web_ui: WebUi) -> None:
    """The board's job lists need the same permission as the board."""
    mei = web_ui.browser("mei")
    bad = ("/agents?page=²", "/board?period=x", "/board/jobs", f"/board/jobs?which=new&to={10**13}")
    assert {mei.get(item).status_code for item in bad} == {400}
    assert {mei.get(item).status_code for item in ("/agents/nobody", "/agents/", "/agents/workflow/x")} == {404}
    assert mei.get(f"/board/jobs?which=open&from={10**13 - 1}&page={10**13 - 1}").status_code == 200
    assert web_ui.browser("ken").get("/board/jobs?which=new").status_code == 403


def test_the_figures_of_a_span_are_what_happened_in_it(web_ui: WebUi) -> None:
    """A span includes its start and excludes its end."""
    history = History()
    for scenario, at_ms, waited_ms in (
        ("approved", 5, 15),
        ("rejected", 10, 9),
        ("expired", 19, 30),
        ("waiting", 30, 0),
    ):
        web_ui.desk.apply(*history.job(scenario, scenario=scenario, at_ms=at_ms, waited_ms=waited_ms))
    board_queries = BoardQueries(web_ui.index, [(10, 20), (20, 30)], ())
    assert (
        board_queries.count_requests("open"),
        board_queries.count_requests("new"),
        board_queries.count_decisions("REQUIRE_APPROVAL"),
    ) == (
        [2, 1],
        [2, 0],
        [2, 0],
    )
    assert (board_queries.count_requests("ended", "denied"), board_queries.count_requests("reviewed", "ken")) == (
        [1, 0],
        [1, 1],
    )
    assert board_queries.list_waits_ms() == [[9], [15]]


def test_a_wait_is_the_same_in_the_figure_the_chart_and_the_list(web_ui: WebUi) -> None:
    """A wait starts when the gate creates the request, even if the desk opens the request a little later."""
    now_ms = 1_798_180_000_000
    web_ui.app_state.clock = lambda: now_ms
    events = list(History().job("late", scenario="approved", at_ms=now_ms - 60_000, waited_ms=42_100))
    (opened,) = (event for event in events if isinstance(event, RequestOpened))
    opened.at_ms += 300
    web_ui.desk.apply(*events)
    mei = web_ui.browser("mei")
    board = mei.get("/board").text
    assert re.findall(r"(?s)Median time to decide</dt>.*?(\d+ s)", board) == ["42 s"]
    assert re.findall(r'which=decided[^"]*">(\d+ s)</a>', board) == ["42 s", "42 s"]
    assert "waited 42 s" in mei.get("/board/jobs?which=decided").text
    assert "Waiting time: 42 s" in mei.get("/jobs/late").text


def test_each_line_leads_to_as_many_jobs_as_it_shows(web_ui: WebUi) -> None:
    """Checks the first and last point of each chart line, in a time zone with a 45-minute offset."""
    web_ui.app_state.clock = lambda: 1_798_180_000_000
    simulate_month(web_ui)
    mei = web_ui.browser("mei")
    mei.cookies.set("sluicegate_zone", "Asia/Kathmandu")
    points = re.findall(r'<a href="([^"]+)(&amp;from=[^"]+)">(\d+)</a>', mei.get("/board").text)
    ends = {item for order in (points, points[::-1]) for item in {point[0]: point for point in order}.values()}
    assert len({line for line, _, _ in ends}) >= 10
    for line, span, count in ends:
        assert mei.get(html.unescape(line + span)).text.count('class="name" href="/jobs/') == int(count), line


@pytest.mark.parametrize(
    ("minutes_ago", "query", "first_tick", "points"),
    [
        (0, "", "12:28", 3),
        (10, "", "12:20", 11),
        (59, "", "11:31", 60),
        (60, "", "10:00", 3),
        (5 * 60, "", "07:00", 6),
        (3 * 24 * 60, "", "22 Dec", 4),
        (20 * 24 * 60, "", "5 Dec", 21),
        (10, "?period=hour", "11:31", 60),
        (10, "?period=week", "19 Dec", 7),
    ],
)
def test_the_charts_begin_with_the_data_unless_a_period_is_chosen(
    web_ui: WebUi, minutes_ago: int, query: str, first_tick: str, points: int
) -> None:
    """A job that is too old for any chart does not stretch the range."""
    now_ms, history = (
        int(datetime.datetime(2026, 12, 25, 12, 30, 30, tzinfo=datetime.UTC).timestamp()) * 1000,
        History(),
    )
    web_ui.app_state.clock = lambda: now_ms
    for name, at_ms in (("too-old", now_ms - 40 * DAY_MS), ("first", now_ms - minutes_ago * 60_000)):
        web_ui.desk.apply(*history.job(name, scenario="approved", at_ms=at_ms, waited_ms=1_000))
    first_chart = web_ui.browser("mei").get(f"/board{query}").text.partition("<tbody>")[2].partition("</tbody>")[0]
    ticks = re.findall(r'data-tick="([^"]+)"', first_chart)
    assert (ticks[0], len(ticks)) == (first_tick, points)


def test_days_and_hours_follow_the_users_time_zone() -> None:
    """The day on which the clocks go back has 25 hours, and one hour comes twice."""
    now_ms = int(datetime.datetime(2026, 10, 25, 1, 30, tzinfo=datetime.UTC).timestamp()) * 1000
    with use_locale(UserLocale("de", ZoneInfo("Europe/Berlin"))):
        days, hours = build_day_buckets(now_ms, 2), build_hour_buckets(now_ms, 3)
    assert [(day.tick, (day.to_ms - day.from_ms) / 3_600_000) for day in days] == [("24. Okt.", 24), ("25. Okt.", 25)]
    assert ([hour.tick for hour in hours], hours[-1].from_ms) == (["01:00", "02:00", "02:00"], now_ms - 1_800_000)


def test_a_second_reviewer_learns_nothing_of_the_first_verdict(web_ui: WebUi) -> None:
    """Not from a chart, its list or the agent's page. An auditor, who decides nothing, sees it."""
    web_ui.desk.apply(*History().job("secret-job", scenario="waiting"))
    web_ui.desk.open_second_review("r-supporter-secret-job", "second", "ken", "fine")
    web_ui.desk.apply(
        IncidentRecorded(**journal(web_ui.app_state.clock()), detail="", agent_id="supporter", job_id="secret-job")
    )
    lists = ("new", "decided", "reviewed&of=ken", "ended&of=approved")
    paths = ["/board", "/agents/supporter", *(f"/board/jobs?to={10**13 - 1}&which={item}" for item in lists)]
    for browser, reply in ((web_ui.browser("mei"), False), (web_ui.browser("ada"), True)):
        texts = [browser.get(path).text.partition("<main")[2] for path in paths]
        assert {bool(re.search("secret-job|of=ken|of=approved|decision=", text)) for text in texts} == {reply}


def test_the_board_works_without_the_index(web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """It says why it has no charts."""
    web_ui.desk.ask("r1")
    mei = web_ui.browser("mei")
    monkeypatch.setattr(web_ui.index, "rows", raise_unavailable)
    assert re.search("(?s)1 open request.*It does not answer", mei.get("/board").text)


def test_without_an_index_of_jobs_no_page_says_that_there_are_none(web_ui: WebUi) -> None:
    """With `web_indexes_jobs` off, pages leave out what they cannot know, say so, and still pause an agent."""
    web_ui.index.has_jobs = False
    record_command(web_ui, "pause", "agent:apprentice", "Its prompt is being fixed")
    mei = web_ui.browser("mei")
    claims = (
        "in 7 days",
        "not submitted any",
        "Nothing was denied",
        "No estimate",
        "No jobs yet",
        "Policy decisions",
        "Try again later",
        "Decided nothing",
        "How the statistics",
        "of jobs in the last 24 hours",
    )
    for path in ("/agents", "/agents/apprentice", "/board", "/policy", "/jobs"):
        page = mei.get(path)
        assert page.status_code == 200
        assert "This web UI does not index jobs" in page.text
        assert [claim for claim in claims if claim in page.text] == []
    agent_page = web_ui.browser("rosa").get("/agents/apprentice").text
    assert "Its prompt is being fixed" in agent_page
    assert 'value="revoke"' in agent_page
    assert 'name="job"' in mei.get("/jobs").text
    assert "`web_indexes_jobs` is off" in mei.get("/api/jobs").text
