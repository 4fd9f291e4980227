"""The list of agents, and the page of one agent.

An agent's page shows its autonomy levels, its estimated error rate, its recent jobs and its history
(`agent_history.py`). Operators can also pause or resume the agent there, or revoke its jobs that have not started.
The forms for its level and for incidents are handled in `agent_levels.py`.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from starlette.responses import Response

from sluicegate.policies.documents.models import AgentEntry
from sluicegate.policies.trust.autonomy import FINISHED_MIN, TrustScore
from sluicegate.policies.trust.level_distance import LevelDistance, compute_distance
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.web.index.agent_scores import AgentScore, estimate_agent_error_rate, load_agent_score, load_levels
from sluicegate.web.index.search import JobQuery, JobRow
from sluicegate.web.index.store import HOUR_MS
from sluicegate.web.pages import control_pages
from sluicegate.web.pages.agent_history import (
    EVERYTHING,
    HistoryEntry,
    build_history,
    describe_command,
    make_scope_matcher,
)
from sluicegate.web.pages.paging import PAGE_ROWS, parse_page_number
from sluicegate.web.site import ui_text
from sluicegate.web.site.app_state import ControlAction
from sluicegate.web.site.charts import build_day_buckets
from sluicegate.web.site.commands import AcceptedCommand
from sluicegate.web.site.jobs import find_blind_jobs, find_hidden_jobs, find_possible_probes, list_jobs
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

AGENT_ACTIONS: Final[tuple[ControlAction, ...]] = ("pause", "resume", "revoke")
ERROR_RATE_WINDOW_MS: Final = 30 * 24 * HOUR_MS
SHORT_LIST_MAX: Final = 5
LONG_LIST_MAX: Final = 100
_WEEK_OUTCOMES_SQL: Final = """SELECT outcome, count(*) FROM jobs WHERE job_id NOT IN (SELECT value FROM json_each(?))
AND agent = ? AND at_ms >= ? GROUP BY outcome"""
_WEEK_COUNTS_SQL: Final = """SELECT agent, sum(n) FROM (
SELECT value AS agent, (SELECT count(*) FROM jobs WHERE agent = value AND at_ms >= :from) AS n FROM json_each(:agents)
UNION ALL SELECT j.agent, -1 FROM json_each(:hidden) CROSS JOIN jobs j
ON j.agent = json_extract(value, '$[0]') AND j.job_id = json_extract(value, '$[1]') AND +j.at_ms >= :from
) GROUP BY agent"""
_REFUSALS_SQL: Final = """SELECT kind, code, text, max(at_ms), sum(n) AS n FROM agent_troubles
WHERE agent = ? AND kind IN ('limit', 'refused', 'unverified') AND hour >= ? GROUP BY kind, code ORDER BY n DESC"""


class DomainTrust(NamedTuple):
    """An agent's score in one domain, and its distance from the next level.

    ``pending`` means that the gate has not recorded this level yet, and will apply it at the agent's next job.
    """

    domain: str
    agent_score: AgentScore
    distance: LevelDistance
    pending: bool


def _collect_agents(ctx: RequestContext) -> dict[str, AgentEntry]:
    """Return the agents in `agents.yaml`, and the workflows that have submitted an intent."""
    policy = ctx.policy.compiled
    sql = "SELECT DISTINCT agent FROM agent_topics WHERE agent GLOB ? LIMIT 1000"
    workflows = (policy.get_agent(row[0]) for row in ctx.app_state.index.rows(sql, (f"{WORKFLOW}*",)))
    return {agent.id: agent for agent in (*workflows, *policy.agents.values()) if agent is not None}


def _get_level_names(ctx: RequestContext) -> dict[int, str]:
    autonomy = ctx.policy.bundle.autonomy
    configured = {} if autonomy is None else autonomy.document.autonomy_levels
    return {int(key.removeprefix("level_")): level.name for key, level in configured.items()}


def show_agents(ctx: RequestContext) -> Response:
    """List agents: the user's own first, then paused ones. They can be searched by id, owner or class."""
    paused = set(ctx.app_state.control.get_state().paused)
    terms = set(ctx.query_param("words").casefold().split()[:LONG_LIST_MAX])
    agents = _collect_agents(ctx)
    index = ctx.app_state.index

    def is_match(agent: AgentEntry) -> bool:
        text = f"{agent.id} {agent.owner} {ctx.policy.get_display_name(agent.owner)} {agent.agent_class}".casefold()
        return all(term in text for term in terms)

    matching = sorted(
        filter(is_match, agents.values()),
        key=lambda agent: (agent.owner != ctx.me.id, f"agent:{agent.id}" not in paused, agent.id),
    )
    page_count = max(1, -(-len(matching) // PAGE_ROWS))
    page = min(parse_page_number(ctx), page_count)
    page_agents = matching[(page - 1) * PAGE_ROWS : page * PAGE_ROWS]
    ids = [agent.id for agent in page_agents]
    return ctx.render(
        "agents.html",
        agents=page_agents,
        total=len(agents),
        search_text=ctx.query_param("words"),
        page=page,
        more=len(matching) > page * PAGE_ROWS,
        paused=paused,
        wider=sorted(scope for scope in paused if not scope.startswith(("agent:", "job:")))[:SHORT_LIST_MAX],
        levels=load_levels(index, ctx.policy.compiled, ids),
        jobs=_count_recent_jobs(ctx, ids),
        progress=index.progress,
    )


def _count_recent_jobs(ctx: RequestContext, agent_ids: Sequence[str]) -> dict[str, int]:
    """Count each agent's jobs of the last week, without those whose number would give a probe away."""
    params = {
        "agents": json.dumps(agent_ids),
        "from": build_day_buckets(ctx.now_ms, 7)[0].from_ms,
        "hidden": json.dumps(list(find_possible_probes(ctx))),
    }
    return {row[0]: row[1] for row in ctx.app_state.index.rows(_WEEK_COUNTS_SQL, params)}


def _compute_trust(ctx: RequestContext, agent: AgentEntry, commands: Sequence[AcceptedCommand]) -> list[DomainTrust]:
    """Return the agent's standing in each domain. ``commands`` are those that cover the agent, newest first.

    The index has the level that the gate recorded last. A new version of the agent, or a later `set_level` command,
    replaces that level.
    """
    policy, index = ctx.policy.compiled, ctx.app_state.index
    terms = policy.autonomy
    if terms is None:
        return []
    domains = []
    for domain, recorded in load_levels(index, policy, [agent.id])[agent.id].items():
        is_new_version = recorded.version not in (None, agent.version)
        level = (policy.get_initial_level(agent.id, domain) or 0) if is_new_version else recorded.level
        level_commands = (
            command for command in commands if command.kind == "set_level" and command.domain in (None, domain)
        )
        level_command = next(level_commands, None)
        if level_command is not None and level_command.offset > recorded.control_offset:
            level = level_command.level or 0
        pending = is_new_version or level != recorded.level
        if pending:
            current = AgentScore(TrustScore(level), None)
        else:
            current = load_agent_score(index, terms, agent.id, domain, level, ctx.now_ms)
        domains.append(DomainTrust(domain, current, compute_distance(terms, current.score), pending))
    return domains


def _find_pause_entry(
    ctx: RequestContext, agent_id: str, scope: str, commands: Sequence[AcceptedCommand]
) -> HistoryEntry | None:
    """Return the command that paused a scope; None if no such command is retained."""
    for command in commands:
        if command.scope == scope and command.kind in ("pause", "stop", "resume"):
            return None if command.kind == "resume" else describe_command(ctx, agent_id, command)
    return None


def _list_operator_names(ctx: RequestContext) -> list[str]:
    people = (ctx.policy.find_person(person_id) for person_id in ctx.policy.names)
    return [person.name for person in people if person is not None and person.may("operate")][:SHORT_LIST_MAX]


def show_agent(ctx: RequestContext, **context: Any) -> Response:
    """Show one agent, even one that has left the policy. Raises HttpError if nothing is known of it."""
    agent_id = ctx.path_param("agent_id")
    index = ctx.app_state.index
    hidden_pairs = find_hidden_jobs(ctx)
    agent = _collect_agents(ctx).get(agent_id)

    def list_some_jobs(query: JobQuery) -> list[JobRow]:
        return list_jobs(ctx, query, SHORT_LIST_MAX, hidden_pairs).jobs if index.has_jobs else []

    latest = list_some_jobs(JobQuery(agent=agent_id))
    if agent is None and not (agent_id and latest):
        message = _("there is no agent `{agent}`; look for it on the Agents page", agent=agent_id[:LONG_LIST_MAX])
        raise HttpError(HTTPStatus.NOT_FOUND, message)
    matches_scope = make_scope_matcher(ctx, agent_id)
    from_ms = build_day_buckets(ctx.now_ms, 7)[0].from_ms
    commands = [accepted for accepted in ctx.app_state.commands.list_latest() if matches_scope(accepted.scope)]
    paused = list(filter(matches_scope, ctx.app_state.control.get_state().paused))
    hidden_ids = {job_id for job_agent, job_id in hidden_pairs if job_agent == agent_id}
    # An incident stays in the history while its job waits for an audit.
    blind_ids = {job_id for job_agent, job_id in find_blind_jobs(ctx) if job_agent == agent_id}
    entries, has_older = build_history(
        ctx, agent_id, commands, blind_ids, LONG_LIST_MAX if ctx.query_param("more") else SHORT_LIST_MAX
    )
    return ctx.render(
        "agent.html",
        agent_id=agent_id,
        agent=agent,
        pauses={scope: _find_pause_entry(ctx, agent_id, scope, commands) for scope in paused[:SHORT_LIST_MAX]},
        own_pause=f"agent:{agent_id}" in paused,
        all_paused=EVERYTHING in paused,
        entries=entries,
        older=has_older,
        expanded=bool(ctx.query_param("more")),
        trust=_compute_trust(ctx, agent, commands) if agent is not None and index.has_jobs else [],
        finished_min=FINISHED_MIN,
        level_names=_get_level_names(ctx),
        error_rate=estimate_agent_error_rate(index, agent_id, ctx.now_ms - ERROR_RATE_WINDOW_MS),
        from_ms=from_ms,
        week={
            row[0]: row[1] for row in index.rows(_WEEK_OUTCOMES_SQL, (json.dumps(list(hidden_ids)), agent_id, from_ms))
        },
        latest=latest,
        denied=list_some_jobs(JobQuery(agent=agent_id, outcome="denied", from_ms=from_ms)),
        refused=index.rows(_REFUSALS_SQL, (agent_id, from_ms // HOUR_MS)),
        operators=_list_operator_names(ctx),
        reason=ctx.form_field("reason"),
        progress=index.progress,
        **{"typed": {}, **context},
    )


def handle_command_form(ctx: RequestContext) -> Response:
    """Pause, resume or revoke this agent. If that fails, the page comes back with the reason as it was typed."""
    agent_id = ctx.path_param("agent_id")
    action = next((candidate for candidate in AGENT_ACTIONS if candidate == ctx.form_field("word")), None)
    try:
        if action is None:
            raise BadInput(_("choose a command"))
        notice = control_pages.send_command(
            ctx, control_pages.CommandBody(action, f"agent:{agent_id}", ctx.form_field("reason"))
        )
    except SluicegateError as error:
        status = HTTPStatus.SERVICE_UNAVAILABLE if isinstance(error, Unavailable) else HTTPStatus.BAD_REQUEST
        return show_agent(ctx, status=status, notice=Notice(ui_text.to_sentence(str(error)), "bad"))
    if notice.tone == "bad":
        return show_agent(ctx, status=HTTPStatus.CONFLICT, notice=notice)
    return ctx.redirect(f"/agents/{quote(agent_id)}", notice)
