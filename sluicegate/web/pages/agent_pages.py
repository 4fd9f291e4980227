"""The list of agents, and one agent: how it stands, what it did, what stopped it, and its switches."""

from __future__ import annotations

import json
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from starlette.responses import Response

from sluicegate.policies.documents.models import AgentEntry
from sluicegate.policies.trust.autonomy import FINISHED_MIN, Score
from sluicegate.policies.trust.distance import Distance, distance
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.web.index.search import Wanted
from sluicegate.web.index.standing import Standing, error_rate, levels, standing
from sluicegate.web.index.store import HOUR_MS
from sluicegate.web.pages import control_pages
from sluicegate.web.pages.agent_history import EVERYTHING, Entry, commanded, concerning, history
from sluicegate.web.pages.paging import PAGE_ROWS, page_number
from sluicegate.web.site import words
from sluicegate.web.site.charts import last_days
from sluicegate.web.site.commands import Given
from sluicegate.web.site.jobs import hidden_jobs, listed
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Notice, Refusal, Visit
from sluicegate.web.site.world import SwitchWord

WORDS: Final[tuple[SwitchWord, ...]] = ("pause", "resume", "revoke")
ESTIMATED_MS: Final = 30 * 24 * HOUR_MS
FEW: Final = 5
MANY: Final = 100
_WEEK: Final = """SELECT outcome, count(*) FROM jobs WHERE job_id NOT IN (SELECT value FROM json_each(?))
AND agent = ? AND at_ms >= ? GROUP BY outcome"""
_REFUSED: Final = """SELECT kind, code, text, max(at_ms), sum(n) AS n FROM agent_troubles
WHERE agent = ? AND kind IN ('limit', 'refused', 'unverified') AND hour >= ? GROUP BY kind, code ORDER BY n DESC"""


class Trust(NamedTuple):
    """How an agent stands in one domain. ``pending``: the gate takes this level only at the agent's next job."""

    domain: str
    standing: Standing
    distance: Distance
    pending: bool


def _agents(visit: Visit) -> dict[str, AgentEntry]:
    """Those of `agents.yaml`, and the workflows that have asked for something."""
    policy = visit.policy.compiled
    sql = "SELECT DISTINCT agent FROM agent_topics WHERE agent GLOB ? LIMIT 1000"
    workflows = (policy.agent(row[0]) for row in visit.world.index.rows(sql, (f"{WORKFLOW}*",)))
    return {each.id: each for each in (*workflows, *policy.agents.values()) if each is not None}


def _level_names(visit: Visit) -> dict[int, str]:
    placed = visit.policy.bundle.autonomy
    named = {} if placed is None else placed.document.autonomy_levels
    return {int(key.removeprefix("level_")): level.name for key, level in named.items()}


def show_all(visit: Visit) -> Response:
    """One's own agents first, then those that are paused; found by id, owner or class."""
    paused, wanted = set(visit.world.switches.now().paused), set(visit.asked("words").casefold().split()[:MANY])
    everybody, index = _agents(visit), visit.world.index

    def is_wanted(agent: AgentEntry) -> bool:
        text = f"{agent.id} {agent.owner} {visit.policy.name_of(agent.owner)} {agent.agent_class}".casefold()
        return all(word in text for word in wanted)

    found = sorted(
        filter(is_wanted, everybody.values()),
        key=lambda each: (each.owner != visit.me.id, f"agent:{each.id}" not in paused, each.id),
    )
    page = min(page_number(visit), max(1, -(-len(found) // PAGE_ROWS)))
    shown = found[(page - 1) * PAGE_ROWS : page * PAGE_ROWS]
    ids = [each.id for each in shown]
    sql = "SELECT value, (SELECT count(*) FROM jobs WHERE agent = value AND at_ms >= ?) FROM json_each(?)"
    return visit.page(
        "agents.html",
        agents=shown,
        total=len(everybody),
        wanted=visit.asked("words"),
        page=page,
        more=len(found) > page * PAGE_ROWS,
        paused=paused,
        wider=sorted(scope for scope in paused if not scope.startswith(("agent:", "job:")))[:FEW],
        levels=levels(index, visit.policy.compiled, ids),
        jobs={row[0]: row[1] for row in index.rows(sql, (last_days(visit.now_ms, 7)[0].from_ms, json.dumps(ids)))},
        progress=index.progress,
    )


def _trust(visit: Visit, agent: AgentEntry, commands: Sequence[Given]) -> list[Trust]:
    policy, index = visit.policy.compiled, visit.world.index
    terms = policy.autonomy
    if terms is None:
        return []
    found = []
    for domain, known in levels(index, policy, [agent.id])[agent.id].items():
        anew = known.version not in (None, agent.version)
        level = (policy.level(agent.id, domain) or 0) if anew else known.level
        order = next((each for each in commands if each.kind == "set_level" and each.domain in (None, domain)), None)
        if order is not None and order.offset > known.control_offset:
            level = order.level or 0
        pending = anew or level != known.level
        now = Standing(Score(level), None) if pending else standing(index, terms, agent.id, domain, level, visit.now_ms)
        found.append(Trust(domain, now, distance(terms, now.score), pending))
    return found


def _pause(visit: Visit, agent_id: str, scope: str, commands: Sequence[Given]) -> Entry | None:
    """The command behind a paused scope; None if it is not kept, or was a stop that could only pause."""
    last = next((each for each in commands if each.scope == scope and each.kind in ("pause", "stop", "resume")), None)
    return None if last is None or last.kind == "resume" else commanded(visit, agent_id, last)


def _operators(visit: Visit) -> list[str]:
    people = (visit.policy.person(each) for each in visit.policy.names)
    return [each.name for each in people if each is not None and each.may("operate")][:FEW]


def show(visit: Visit, **more: Any) -> Response:
    """One agent, also one that has left the policy. Raises Refusal if nothing is known of it."""
    agent_id, index, blind = visit.place("agent_id"), visit.world.index, hidden_jobs(visit)
    agent, latest = _agents(visit).get(agent_id), listed(visit, Wanted(agent=agent_id), FEW, blind).jobs
    if agent is None and not (agent_id and latest):
        message = _("there is no agent `{agent}`; look for it on the page Agents", agent=agent_id[:MANY])
        raise Refusal(HTTPStatus.NOT_FOUND, message)
    concerns, from_ms = concerning(visit, agent_id), last_days(visit.now_ms, 7)[0].from_ms
    commands = [each for each in visit.world.commands.latest() if concerns(each.scope)]
    paused = list(filter(concerns, visit.world.switches.now().paused))
    hidden = {job_id for whose, job_id in blind if whose == agent_id}
    entries, older = history(visit, agent_id, commands, hidden, MANY if visit.asked("more") else FEW)
    return visit.page(
        "agent.html",
        agent_id=agent_id,
        agent=agent,
        pauses={scope: _pause(visit, agent_id, scope, commands) for scope in paused[:FEW]},
        own_pause=f"agent:{agent_id}" in paused,
        all_paused=EVERYTHING in paused,
        entries=entries,
        older=older,
        expanded=bool(visit.asked("more")),
        trust=[] if agent is None else _trust(visit, agent, commands),
        finished_min=FINISHED_MIN,
        level_names=_level_names(visit),
        error_rate=error_rate(index, agent_id, visit.now_ms - ESTIMATED_MS),
        from_ms=from_ms,
        week={row[0]: row[1] for row in index.rows(_WEEK, (json.dumps(list(hidden)), agent_id, from_ms))},
        latest=latest,
        denied=listed(visit, Wanted(agent=agent_id, outcome="denied", from_ms=from_ms), FEW, blind).jobs,
        refused=index.rows(_REFUSED, (agent_id, from_ms // HOUR_MS)),
        operators=_operators(visit),
        reason=visit.field("reason"),
        progress=index.progress,
        **more,
    )


def command(visit: Visit) -> Response:
    """Pause, resume or revoke this agent. If that fails, the page comes back with the reason as it was typed."""
    agent_id = visit.place("agent_id")
    word = next((each for each in WORDS if each == visit.field("word")), None)
    try:
        if word is None:
            raise BadInput(_("choose a command"))
        notice = control_pages.send(visit, control_pages.Switching(word, f"agent:{agent_id}", visit.field("reason")))
    except SluicegateError as error:
        status = HTTPStatus.SERVICE_UNAVAILABLE if isinstance(error, Unavailable) else HTTPStatus.BAD_REQUEST
        return show(visit, status=status, notice=Notice(words.sentence(str(error)), "bad"))
    if notice.tone == "bad":
        return show(visit, status=HTTPStatus.CONFLICT, notice=notice)
    return visit.go(f"/agents/{quote(agent_id)}", notice)
