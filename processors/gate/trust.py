"""Trust: an agent's work raises or lowers its level. Part of the gate, with the same state. Pure.

A level falls in the same transaction as its cause, so the agent's next intent is already judged at the lower level.
`policies.trust.autonomy` says what counts and when a level changes. Here are the events that count, the request where
a person signs off a promotion, and the journal `agent.autonomy`. A `set_level` command and a new version of the agent
take effect at the agent's next input, because they are not inputs of its key.
"""

from __future__ import annotations

import json
from typing import Final

import msgspec

from sluicegate.policies.people.requests import Asked
from sluicegate.policies.trust.autonomy import Change, Happened, Job, Score, Word, move
from sluicegate.processors.gate.state import GateTurn
from sluicegate.processors.turn.requests import request_by, send_request, withdraw
from sluicegate.processors.turn.turn import said_by
from sluicegate.schemas.events import (
    Closed,
    Finding,
    FindingWord,
    LevelChanged,
    LevelWord,
    Resolution,
    RuleRef,
    ScoreChanged,
    ScoreSlice,
    TrustScore,
)
from sluicegate.schemas.ids import derived_id
from sluicegate.schemas.payload import SALT_BYTES, job_hash, seal
from sluicegate.streams.contract.topics import AUTONOMY

ENTRY: Final = "trust"
ERRORS_FOUND_MAX: Final = 10
"""How many of the last errors the request for a promotion lists."""
SIGN_OFF_SEC: Final = 24 * 3600
"""How long people have to sign off a promotion. After that it counts as refused."""
TOPIC: Final = AUTONOMY
_FOUND: Final[dict[FindingWord, Word]] = {
    "correct": "found_correct",
    "wrong": "found_wrong",
    "harmful": "found_harmful",
}
OWN_LAYERS: Final = frozenset({"default", "actions", "mode", "ask", "gate"})
"""The gate's own layers. A denial by them alone is no policy violation."""


class Found(msgspec.Struct, array_like=True):
    """One finding, as the request for a promotion lists it."""

    at_ms: int
    job_id: str
    finding: str
    error_class: str | None
    severity: str | None


class Standing(msgspec.Struct):
    """The part of `Trust` that tells the level. Every intent reads it."""

    level: int = 0
    version: str = ""
    set_offset: int = -1


class Trust(Score, kw_only=True):
    """An agent's trust in one domain: its score, its findings, and an open request for a promotion."""

    found: dict[str, int] = msgspec.field(default_factory=dict)
    """The number of audit findings of each kind at this level."""
    errors_found: list[Found] = msgspec.field(default_factory=list)
    """The last wrong or harmful ones."""

    version: str = ""
    set_offset: int = -1
    """The control offset of the last `set_level` command that was applied."""
    request_id: str | None = None


def level(turn: GateTurn, topic: str) -> int | None:
    """The agent's current level for a topic; None if the policy has no autonomy document."""
    policy = turn.control.policy
    if policy.autonomy is None:
        return None
    domain = policy.domain(topic)
    standing = turn.get(_entry(domain), Standing)
    if standing is not None and not _news(turn, standing, domain):
        return standing.level
    found = _trust(turn, domain)
    return None if found is None else found.level


def lowered(turn: GateTurn, word: Word, job_id: str | None, by: str | None = None) -> None:
    """Count a violation or an incident, which lowers the level in every domain."""
    terms = turn.control.policy.autonomy
    for domain in () if terms is None else terms.domains:
        happened(turn, word, None, domain, job_id, by)


def counted_in(turn: GateTurn, topic: str) -> str | None:
    """The domain in which a job of this topic counts; None if it does not count."""
    terms = turn.control.policy.autonomy
    return None if terms is None or not terms.counts(topic) else terms.domain(topic)


def happened(
    turn: GateTurn, word: Word, job: Job | None, domain: str | None, job_id: str | None, by: str | None = None
) -> None:
    """Count what happened to the agent or one of its jobs, in a domain. None counts nowhere."""
    if domain is None:
        return
    domain = _known(turn, domain)
    trust = _trust(turn, domain)
    if trust is not None:
        _weigh(turn, trust, domain, word, job, job_id, by)


def _weigh(
    turn: GateTurn, trust: Trust, domain: str, word: Word, job: Job | None, job_id: str | None, by: str | None
) -> None:
    """Count it, change the level if that follows, and write the entry."""
    terms = turn.control.policy.autonomy
    changes = [] if terms is None else terms.weigh(trust, Happened(turn.at_ms * 1_000, word), job, terms.grain)
    for change in changes:
        _changed(turn, trust, domain, change, job_id=job_id, by=by)
    turn.put(_entry(domain), trust)


def standing(turn: GateTurn, domain: str | None) -> tuple[int, str]:
    """How often the agent's level in a domain has changed, and the agent's version."""
    trust = None if domain is None else _trust(turn, _known(turn, domain))
    return (0, "") if trust is None else (trust.moves, trust.version)


def on_finding(turn: GateTurn, domain: str | None, finding: Finding, job: Job, stood: tuple[int, str]) -> None:
    """Count an audit finding. ``stood`` is what `standing` said when the job ended.

    A finding about another version of the agent does not count. Errors always count, but a correct job counts only at
    the level at which it ran.
    """
    if domain is None:
        return
    moves, version = stood
    domain = _known(turn, domain)
    trust = _trust(turn, domain)
    if trust is None or trust.version != version:
        return
    trust.found[finding.finding] = trust.found.get(finding.finding, 0) + 1
    if finding.finding != "correct":
        said = Found(turn.at_ms, finding.job_id, finding.finding, finding.error_class, finding.severity)
        trust.errors_found = [*trust.errors_found, said][-ERRORS_FOUND_MAX:]
    if finding.finding != "correct" or trust.moves == moves:
        _weigh(turn, trust, domain, _FOUND[finding.finding], job, finding.job_id, finding.by)
    else:
        turn.put(_entry(domain), trust)


def journal_scores(turn: GateTurn) -> None:
    """Write each score that this turn has changed into its `Closed` event, or else into an event of their own."""
    terms = turn.control.policy.autonomy
    for domain in () if terms is None else terms.domains:
        before, after = turn.change_of(_entry(domain), Trust)
        if after is None:
            continue
        before = before or Trust()
        score = _score_since(before, after, domain)
        if score == _score_since(before, before, domain):
            continue
        closed = next((event for _, _, event, _ in turn.outs if isinstance(event, Closed) and not event.score), None)
        if closed is None:
            turn.journal(ScoreChanged, agent_id=turn.key, score=score)
        else:  # most changes: they cost no record of their own
            closed.score = score


def _score_since(before: Trust, after: Trust, domain: str) -> TrustScore:
    """A score as the journal has it: all sums, but only the slices that have changed."""
    old, new = set(before.slices), set(after.slices)
    counts = {start: (0, 0) for start, _, _ in old - new} | {start: (good, bad) for start, good, bad in new - old}
    return TrustScore(
        domain=domain,
        successes=after.successes,
        errors=after.errors,
        labelled_correct=after.right,
        labelled_wrong=after.wrong,
        drift=after.drift,
        level_asked_for=after.asked,
        request_id=after.request_id,
        changed_slices=[
            ScoreSlice(start_us=start, successes=good, errors=bad) for start, (good, bad) in sorted(counts.items())
        ],
    )


def violated(rules: list[RuleRef]) -> bool:
    """Whether a policy rule denied the job, not only one of the gate's own."""
    return any(rule.decision == "DENY" and rule.layer not in OWN_LAYERS for rule in rules)


def on_sign_off(turn: GateTurn, event: Resolution) -> None:
    """Apply or drop a promotion, as a person decided, if its request is still open."""
    terms = turn.control.policy.autonomy
    found = [(domain, _trust(turn, domain)) for domain in (() if terms is None else terms.domains)]
    asked = [(domain, trust) for domain, trust in found if trust is not None and trust.request_id == event.request_id]
    if not asked:
        _note(turn, "not the open request")
        return
    domain, trust = asked[0]
    trust.request_id = None
    before = turn.card.level_changes
    by = said_by(event)
    if event.outcome == "withdrawn":
        turn.put(_entry(domain), trust)
        _note(turn, "withdrawn")
    elif event.outcome == "approved" and by is not None:
        _weigh(turn, trust, domain, "signed_off", None, None, by)
        _note(turn, "signed off" if turn.card.level_changes > before else "signed off, but no longer earned")
    else:
        _weigh(turn, trust, domain, "sign_off_refused", None, None, by)
        _note(turn, "refused" if event.outcome == "denied" else "nobody signed it off in time")


def _note(turn: GateTurn, detail: str) -> None:
    turn.note("level", detail, None, turn.key)


def _known(turn: GateTurn, domain: str) -> str:
    """The domain, or the default one if the policy no longer has it."""
    terms = turn.control.policy.autonomy
    return domain if terms is not None and domain in terms.domains else ""


def _entry(domain: str) -> str:
    return f"{ENTRY}/{domain}" if domain else ENTRY


def _trust(turn: GateTurn, domain: str) -> Trust | None:
    """The agent's trust in a domain, after a new version or a `set_level` command was applied."""
    policy = turn.control.policy
    terms = policy.autonomy
    if terms is None:
        return None
    trust = turn.get(_entry(domain), Trust)
    if trust is not None and not _news(turn, trust, domain):
        return trust
    version, first = turn.control.version(turn.key), policy.level(turn.key, domain) or 0
    if trust is None:
        trust = Trust(level=first, version=version)
    elif trust.version != version:
        _begin_anew(turn, trust, domain, version, first)
    said = turn.control.state.level_set(turn.key, domain)
    if said is not None and said.offset > trust.set_offset:
        trust.set_offset = said.offset
        for change in terms.weigh(trust, Happened(turn.at_ms * 1_000, "level_set", said.level), None, terms.grain):
            reason = change.reason if said.reason is None else said.reason
            _changed(turn, trust, domain, msgspec.structs.replace(change, reason=reason), by=said.by)
    turn.put(_entry(domain), trust)
    return trust


def _news(turn: GateTurn, known: Standing | Trust, domain: str) -> bool:
    """Whether there is a new version or a new `set_level` command."""
    said = turn.control.state.level_set(turn.key, domain)
    is_set = said is not None and said.offset > known.set_offset
    return is_set or known.version != turn.control.version(turn.key)


def _begin_anew(turn: GateTurn, trust: Trust, domain: str, version: str, first: int) -> None:
    """Start again at the level in `agents.yaml`: a new version counts as a new agent."""
    former, trust.version = trust.version, version
    change = Change("set", first, f"version `{version}` after `{former}`", move(trust, first))
    _changed(turn, trust, domain, change, word="anew")


def _changed(
    turn: GateTurn,
    trust: Trust,
    domain: str,
    change: Change,
    *,
    word: LevelWord | None = None,
    job_id: str | None = None,
    by: str | None = None,
) -> None:
    """Journal one change of level. Withdraw an open request for a promotion, and open a new one if needed."""
    reason, before = change.reason, change.before
    if trust.request_id is not None:
        withdraw(turn, trust.request_id, reason)
        trust.request_id = None
    if change.change != "requested":
        trust.found, trust.errors_found = {}, []
    turn.card.level_changes += 1
    number = turn.card.level_changes
    if change.change == "requested":
        trust.request_id = derived_id("level", turn.key, number, turn.card.seq)
        _ask(turn, trust, domain, change)
    event = LevelChanged(
        **turn.stamp(),
        number=number,
        agent_id=turn.key,
        agent_version=trust.version,
        change=change.change if word is None else word,
        level_before=before.level,
        level=change.level,
        reason=reason,
        successes_count=before.successes,
        errors_count=before.errors,
        labelled_correct_count=before.right,
        labelled_wrong_count=before.wrong,
        job_id=job_id,
        request_id=trust.request_id,
        by=by,
        domain=domain or None,
        policy_snapshot=turn.control.policy.snapshot_name,
    )
    turn.send(TOPIC, turn.key, event, f"gate/{turn.key}/level/{number}")


def _ask(turn: GateTurn, trust: Trust, domain: str, change: Change) -> None:
    """Ask a person to sign off a promotion, and show the agent's record."""
    before = change.before
    policy = turn.control.policy
    case = {
        "agent_id": turn.key,
        "agent_version": trust.version,
        "level": before.level,
        "level_asked_for": change.level,
        **({"domain": domain} if domain else {}),
        **({} if policy.autonomy is None else policy.autonomy.case(before)),
        "findings": {word: trust.found.get(word, 0) for word in _FOUND},
        "errors_found": [msgspec.structs.asdict(each) for each in trust.errors_found],
    }
    action = policy.action(TOPIC)
    queue, tier = policy.requests.placed(action, Asked(turn.key, TOPIC, frozenset(action.risk_tags), {}))
    content, salt = json.dumps(case, sort_keys=True).encode(), bytes(SALT_BYTES)
    request = request_by(
        turn,
        SIGN_OFF_SEC,
        request_id=trust.request_id or "",
        kind="level",
        queue=queue,
        tier=tier,
        job_id="",
        agent_id=turn.key,
        agent_version=trust.version,
        topic=TOPIC,
        payload=seal(content, salt),
        job_hash=job_hash(content, TOPIC, turn.key, [], salt),
        reason=f"promotion to level {change.level}{f' in {domain}' if domain else ''}: {change.reason}",
        attempt=0,
        level=before.level,
        domain=domain or None,
    )
    send_request(turn, request)
