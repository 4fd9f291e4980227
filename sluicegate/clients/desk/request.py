"""Approval requests as reviewers see them, the decryption of their texts, and the desk's answers to reviewers.

A `Request` is first built without its encrypted texts, which is enough for a list. `add_decrypted_texts` then fills in
the payload, the context and the other texts, with one reviewer's keys.

Most of these texts come from an agent, which could use them to mislead a reviewer. They are therefore converted to
*safe text*, in which hidden and control characters are escaped. A text that cannot be decrypted is replaced with
"(cannot be shown: ...)". The request then has `whole=False`, and cannot be approved.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final, Literal, NamedTuple

import msgspec

from sluicegate.clients.desk.effects import MarkedText, ShownEffect, build_effects
from sluicegate.clients.desk.lookups import LookupTexts, OutboundText, ShownFinding, decrypt_lookup_texts, mark_findings
from sluicegate.clients.desk.permits import ShownScope, build_scopes
from sluicegate.policies.rules.facts import LOOKUP_FAILED
from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.errors import SealingError, Unavailable
from sluicegate.schemas.events import (
    LOOKUP_SOURCES,
    IdenticalCall,
    Permit,
    RedactionDetail,
    RiskTier,
    Scope,
    Sealed,
    TextFinding,
    Threshold,
    TimeoutAction,
)
from sluicegate.schemas.ids import BY_MODEL, WORKFLOW
from sluicegate.schemas.records import UserSource
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.signed_requests import peek_claim
from sluicegate.schemas.titles import KeyringTitleReader, Title
from sluicegate.streams.keys.request import NOT_A_READER, KeyRefused
from sluicegate.streams.views.requests import HistoryEntry, Inquiry, Vote
from sluicegate.text.fact_sources import describe_source, format_value
from sluicegate.text.safe_text import escape_json, escape_line, escape_text

DEFAULT_DESK: Final = "desk"
LINE_CHARS_MAX: Final = 100
"""A longer value of a result is split into lines."""
PROBES_NOTICE: Final = "Probes are on: some requests have a planted problem, and can never run."
FLAG_NOTICE: Final = (
    "You have missed too many probes, so you are flagged. While probes are on, and until you catch more, your "
    "approvals get a second review if somebody else can give one, and they do not count as evidence. "
    "You cannot give permits."
)
WITHHELD_NOTICE: Final = "You cannot read this request's content, because you may not decide it."
LOOKUP_FAILED_NOTICE: Final = "The lookup has failed, so the rules could not check this job. Check the facts yourself."
NO_LOOKUP_ERROR_NOTICE: Final = "No reason is known. The function may have taken too long, or may not be registered."
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_-]+")


class Claim(msgspec.Struct, frozen=True):
    """A person has claimed a request until a time."""

    person: str
    until_ms: int


class Look(msgspec.Struct, frozen=True, kw_only=True):
    """A person opened a request. ``shown_ms`` is how long in total; 0 while it is open for the first time."""

    person: str
    at_ms: int
    shown_ms: int = 0
    whole: bool = False
    """Whether they were given all its texts."""


class NamedValue(msgspec.Struct, frozen=True):
    """A named value as safe text. Strings are in quotes, so that none can look like another line."""

    name: str
    value: str


class FinishedStep(msgspec.Struct, frozen=True):
    """A finished step of a workflow run, and its reviewed result."""

    step: str
    result: tuple[NamedValue, ...]


class RunSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The workflow run so far, as safe text. ``began_with`` is its input, which is not verified."""

    workflow: str
    run: str
    began_by: str
    began_with: tuple[NamedValue, ...]
    steps_before: tuple[FinishedStep, ...]
    step: str


class ProbeResult(msgspec.Struct, frozen=True, kw_only=True):
    """How a person did on a probe, which is a request with a planted problem. A probe never runs.

    Attributes:
        reviewer_id: The person who decided the probe.
        caught: Whether they denied it, or corrected the problem. None if they approved it with a change that may or may
            not correct it; such a probe does not count.
        why: What was wrong, as safe text; empty if the request was read without its texts.
        is_flagged: Whether the person is now shown to miss too many probes.

    Example:
        ```python
        answer = reviewer.approve(request.request_id)
        if answer.probe is not None:
            print("caught:", answer.probe.caught, answer.probe.why)
        ```
    """

    reviewer_id: str
    caught: bool | None
    why: str = ""
    is_flagged: bool = False


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """An approval request. In safe text, hidden and control characters are escaped.

    All times are in milliseconds since the epoch.

    Attributes:
        request_id: The id of the request.
        kind: What is to be decided, such as a job, a held output or a sampled job.
        queue: The queue that it waits in.
        job_id: The job that it is about.
        agent_id: The agent of that job.
        agent_owner: The person who is responsible for the agent.
        agent_version: The version that the agent has stated.
        on_behalf_of: The user for whom the agent acts.
        topic: The kind of action.
        risk_tags: The job's tags, from the policy and the agent.
        payload: The job's arguments, as safe text.
        context: What the agent adds for the reviewer, as safe text; not verified.
        reason: Why a person is asked.
        rules: The rules that require approval.
        facts: The facts that the decision used, by name: the value (None if unknown) and its source. The sources
            `payload`, `claimed` and `condition` are the agent's word, `worker` and `application` are lookups, and all
            others are the gate's own.
        level: The agent's autonomy level.
        constraints: The limits within which the job will run.
        policy_snapshot: The name of the snapshot that requires approval.
        job_hash: Binds a verdict to this content.
        attempt: Which start of the job it is about.
        created_at_ms: When it was opened.
        expires_at_ms: Its deadline.
        output_hash: Binds a verdict to a held output.
        ended: How a sampled job ended.
        category: Its category in the reviewers' policy.
        claims: Who has claimed it, and until when.
        looks: Who has opened it.
        votes: The accepted verdicts.
        inquiries: Questions to the agent, with its answers.
        outcome: How it ended; None while it is open.
        choice: The choice that it ended with.
        by: Who ended it.
        ended_at_ms: When it ended.

    Example:
        ```python
        for request in reviewer.requests():
            print(request.topic, request.reason, request.payload)
        ```
    """

    request_id: str
    kind: str
    queue: str
    job_id: str
    agent_id: str
    agent_owner: str | None
    agent_version: str
    on_behalf_of: str | None
    user_source: UserSource = "agent"
    """Who has named that user. The `agent` only claims a user, while a `token` or a `front_end` authenticates one."""
    topic: str
    risk_tags: tuple[str, ...]
    title: Title | None = None
    """What the job does; None if its action has no title, or it cannot be decrypted now."""
    payload: str = ""
    context: str | None = None
    """Lists without texts omit it, as well as `payload`, `output` and the agent's answers."""
    effects: tuple[ShownEffect, ...] = ()
    """The effects that the gate found in the arguments, and the targets that nobody named; the most serious first."""
    marked: tuple[MarkedText, ...] = ()
    """The arguments of which only some parts cause these effects, with those parts marked."""
    lookup_texts: LookupTexts = LookupTexts()
    """The text facts, details, recipient and error from the job's lookup. Lists without texts omit them."""
    findings: tuple[ShownFinding, ...] = ()
    """What was found in the job's outbound text. Lists without texts omit it."""
    outbound: tuple[OutboundText, ...] = ()
    """The texts in which these findings have a place, with those places marked."""
    chain: RunSummary | None = None
    """For requests from a workflow: the run so far."""
    reason: str
    more_reasons: tuple[str, ...] = ()
    """The reasons of further rules that require approval; safe text."""
    identical_calls: tuple[IdenticalCall, ...] = ()
    """The agent's other requests for the same call. Lists have only the earlier ones, as they were at the time."""
    rules: tuple[str, ...]
    facts: dict[str, tuple[float | bool | None, str]] = {}
    level: int | None = None
    domain: str | None = None
    """For a requested autonomy level: its domain of topics."""
    constraints: dict[str, Any]
    policy_snapshot: str
    job_hash: str
    attempt: int
    created_at_ms: int
    expires_at_ms: int
    choices: tuple[str, ...] = ()
    """The possible choices, for a held output or a workflow step. For an output, ``payload`` is its masked form."""
    details: tuple[RedactionDetail, ...] = ()
    """What is removed if the output is released redacted."""
    output_hash: str | None = None
    editable: tuple[str, ...] = ()
    """Payload paths that a reviewer may edit."""
    output: str | None = None
    """For the review of a finished job: its result, as safe text."""
    ended: str | None = None
    approved_by: tuple[str, ...] = ()
    """For the review of a finished job: who approved it. They may not review it."""
    excluded: tuple[str, ...] = ()
    """People who may not decide this, besides the agent's owner and the person it acts for."""
    confirmer: str | None = None
    """In `sluicegate dev`: the developer, who may confirm this in the web UI although it is their own agent's work."""
    category: str | None = None
    tier: RiskTier = "high"
    """The risk tier."""
    on_timeout: TimeoutAction = "deny"
    """What happens if nobody decides in time; with `deny` it expires."""
    thresholds: tuple[Threshold, ...] = ()
    """How many people each rule needs; a rule that is not listed needs one."""
    permit: Permit | None = None
    """The largest permit for later jobs that an approval may include; None if there can be none."""
    offered_scopes: tuple[ShownScope, ...] = ()
    """What such a permit can name. Lists without texts omit the subjects."""
    conversation: str | None = None
    """The job's correlation id."""
    conversation_permit: Permit | None = None
    """The permit with which an approval also covers the rest of that conversation; None if each call must ask."""
    conversation_scopes: tuple[ShownScope, ...] = ()
    """What that permit covers, such as a whole program. Lists without texts omit the subjects."""
    user_request: str | None = None
    """What the user has asked for, as the agent's adapter reports it; safe text. Lists without texts omit it."""
    latest_ms: int = 0
    """The latest deadline that reviewers can set."""
    escalates_at_ms: int | None = None
    """When it is escalated to the next queue if nobody decides."""
    escalations: int = 0
    """How often it was escalated."""
    queues: tuple[str, ...] = ()
    """All its queues; the last one is the current one."""
    has_known_queue: bool = False
    """Whether it arrived in a queue that `reviewers.yaml` listed."""
    claims: tuple[Claim, ...] = ()
    snoozed: tuple[Claim, ...] = ()
    """Who has snoozed it, and until when."""
    looks: tuple[Look, ...] = ()
    votes: tuple[Vote, ...] = ()
    still_needed: tuple[str, ...] = ()
    """Rules that need more approvals; empty before the first verdict."""
    inquiries: tuple[Inquiry, ...] = ()
    history: tuple[HistoryEntry, ...] = ()
    """Everything that happened to it, oldest first."""
    of_request_id: str | None = None
    """For a second review: the request that was approved."""
    blind: bool = False
    """Whether earlier verdicts are hidden from this reader, who must decide independently."""
    whole: bool = False
    """Whether all texts could be decrypted. If not, the request cannot be approved here."""
    is_withheld: bool = False
    """Whether its texts and its title are left out, because this reader may not read them."""
    run_by_agent: bool = False
    """Whether the agent runs the job itself, so that no worker enforces its limits."""
    outcome: str | None = None
    choice: str | None = None
    by: str | None = None
    ended_at_ms: int | None = None
    revision_number: int = 0
    """For an audit: how often its finding was corrected. `choice` and `by` are those of the latest correction."""
    may_be_probe: bool = False
    """Whether probes are on for requests of this kind. While it is open, do not show people its `job_id`."""
    was_probe: bool = False
    """Whether it was a probe. This is false for every open request."""
    probe: ProbeResult | None = None
    """The result of a closed probe, if the reader may see it."""
    source_id: str | None = None
    """For a closed probe, the id of the real request that it was made from."""

    @property
    def has_trace(self) -> bool:
        """Whether `Reviewer.trace` can have earlier calls for this reader: it belongs to a conversation or a run."""
        return (bool(self.conversation) or self.agent_id.startswith(WORKFLOW)) and not self.is_withheld

    @property
    def lookup_source(self) -> str:
        """Who has answered the job's lookup: `worker` or `application`; empty if its action has no lookup."""
        return next((source for _, source in self.facts.values() if source in LOOKUP_SOURCES), "")

    @property
    def looked_up_facts(self) -> dict[str, float | bool | None]:
        """The looked-up numbers and booleans by name, with the conditions on looked-up texts; None if unknown."""
        return {
            name: value
            for name, (value, source) in self.facts.items()
            if source in LOOKUP_SOURCES
            and name != LOOKUP_FAILED
            and (value is not None or name not in self.lookup_texts.facts)  # a text can be listed without its value
        }

    @property
    def has_lookup_failed(self) -> bool:
        """Whether the job's lookup has raised an error, has not answered, or has left out a fact."""
        return LOOKUP_FAILED in self.facts and self.facts[LOOKUP_FAILED][0] is not False

    @property
    def is_lookup_failure_unexplained(self) -> bool:
        """Whether the job's lookup has failed without an error message, as it does if it never answers."""
        return self.has_lookup_failed and self.whole and not self.lookup_texts.error

    def held_by(self, person: str) -> bool:
        """Check whether a person has claimed the request.

        Args:
            person: The id of the person.

        Returns:
            Whether they have claimed the request.
        """
        return bool(self.claims) and any(claim.person == person for claim in self.claims)


class VerdictAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """The desk's answer to a verdict, or to another action of a reviewer.

    Attributes:
        request_id: The id of the request.
        verdict_id: The id of the action.
        status: `accepted`, `refused`, or `unanswered`: the desk did not answer in time, but will still process it.
        code: The error code, if it was refused.
        message: The readable reason.
        winner: Who decided first, if somebody else did.
        winner_at_ms: When they did, in milliseconds since the epoch.
        until_ms: The end of a claim or break, or the new deadline, in milliseconds since the epoch.
        still_needed: The rules that need more approvals.
        probe: The result, if the verdict was about a probe. Nothing runs in that case. None for a real request.

    Example:
        ```python
        answer = reviewer.approve(request.request_id)
        if answer.status != "accepted":
            print(answer.message)
        ```
    """

    request_id: str
    verdict_id: str
    status: Literal["accepted", "refused", "unanswered"]
    code: str | None = None
    message: str | None = None
    winner: str | None = None
    winner_at_ms: int | None = None
    until_ms: int | None = None
    still_needed: tuple[str, ...] = ()
    probe: ProbeResult | None = None


def is_model_sign_off(request: Request) -> bool:
    """Return whether a request asks to let a model approve under a rule."""
    return request.kind == "level" and request.agent_id.startswith(BY_MODEL)


def get_shown_job_id(request: Request) -> str:
    """Return the job id to show to a person; empty if its number could give a probe away, or if it is invented."""
    return "" if request.was_probe or (request.may_be_probe and request.outcome is None) else request.job_id


def describe_probe_result(result: ProbeResult) -> list[str]:
    """Return the lines that tell a person how they did on a probe."""
    lines = [f"This was a probe, and you {'caught' if result.caught else 'missed'} it. Nothing has run."]
    if result.caught is None:
        lines = ["This was a probe. It does not count, because your change may or may not correct it. Nothing has run."]
    lines.append(f"What was wrong: {result.why}")
    return [*lines, FLAG_NOTICE] if result.is_flagged else lines


def describe_identical_call(call: IdenticalCall) -> str:
    """Return a warning about another request for the same call, as one line of safe text."""
    which = f"an identical call (request {call.request_id}, job {call.job_id})"
    if call.outcome is None:
        return escape_line(f"This is a duplicate of {which}, which also waits. If both are approved, both run.", 1_000)
    if call.outcome == "approved":
        return escape_line(f"This is a duplicate of {which}, which was approved.", 1_000)
    reason = f' Their reason: "{call.reason}"' if call.reason else ""
    return escape_line(f"{(call.by or 'somebody').removeprefix('person/')} denied {which}.{reason}", 1_000)


def describe_lookup(request: Request) -> list[tuple[str, str]]:
    """Return what a request's lookup has answered as English headings, each with safe text of several lines."""
    texts, origin = request.lookup_texts, describe_source(request.lookup_source)
    lines = [f"{escape_line(name)}: {format_value(value)}" for name, value in request.looked_up_facts.items()]
    # The quotes keep a text with a line break from posing as another fact.
    lines += [f"{name}: {json.dumps(text, ensure_ascii=False)}" for name, text in texts.facts.items()]
    sections = {
        "warning": LOOKUP_FAILED_NOTICE if request.has_lookup_failed else "",
        "the lookup's error": NO_LOOKUP_ERROR_NOTICE if request.is_lookup_failure_unexplained else texts.error,
        f"looked-up facts ({origin})": "\n".join(lines),
        f"details ({origin})": texts.details,
        f"the recipient's own data ({origin})": texts.recipient,
    }
    return [(heading, text) for heading, text in sections.items() if text and request.lookup_source]


def describe_findings(request: Request) -> list[tuple[str, str]]:
    """Return the findings in a request's outbound text, and the marked texts, in the form of `describe_lookup`."""
    listed = "\n".join(finding.text for finding in request.findings)
    sections = [("findings in the outbound text", listed)] if listed else []
    for marked in request.outbound:
        pieces = (
            (f">>{piece.text}<<" if piece.is_marked else piece.text) + "".join(f"[{one}]" for one in piece.labels)
            for piece in marked.pieces
        )
        sections.append((f"{marked.field}, with the findings between >> and <<", "".join(pieces)))
    return sections


def _find_user_request(session: Any) -> str | None:
    """Return the user's words as safe text. They may be only in a signed request, which a rule has searched."""
    if not isinstance(session, dict):
        return None
    words = session.get("request") or peek_claim(str(session.get("signed_request")), "request")
    return escape_text(words) if words and isinstance(words, str) else None


def decrypt_text(sealed: Sealed, keys: Keyring) -> str:
    """Decrypt JSON and format it as safe text. Raises SealingError, Unavailable, or ValueError if it is not JSON."""
    return _format_json(_decrypt_json(sealed, keys))


def _decrypt_json(sealed: Sealed, keys: Keyring) -> Any:
    return json.loads(keys.open(sealed)[0])


def _format_json(value: Any, indent: int | None = 2) -> str:
    return escape_json(json.dumps(value, ensure_ascii=False, indent=indent))


class SealedTexts(msgspec.Struct, frozen=True, kw_only=True):
    """The encrypted texts of a request. ``key_request_id`` is its id for the key service."""

    key_request_id: str
    payload: Sealed
    context: Sealed | None
    output: Sealed | None
    effects: Sealed | None = None
    looked_up: Sealed | None = None
    findings: list[TextFinding] = []
    session: Sealed | None = None
    offered_scopes: list[Scope] = []
    answers: dict[str, Sealed]
    why: Sealed | None = None


def withhold(view: Request) -> Request:
    """Return a request that has no texts as it is shown to somebody who may not read its content."""
    return msgspec.structs.replace(view, title=None, is_withheld=True)


def add_decrypted_texts(view: Request, texts: SealedTexts, keys: Keyring) -> Request:
    """Return the request with its texts decrypted. A text that cannot be decrypted is replaced by the reason."""
    if view.is_withheld or (payload := _try_decrypt(texts.payload, keys)).is_withheld:
        return withhold(view)
    context, output = _try_decrypt(texts.context, keys), _try_decrypt(texts.output, keys)
    inquiries = [
        msgspec.structs.replace(inquiry, answer=_try_decrypt(texts.answers.get(inquiry.question_id), keys).text)
        for inquiry in view.inquiries
    ]
    # Only a workflow's request gets a run summary, because an agent could imitate that format in its context.
    by_workflow = view.agent_id.startswith(WORKFLOW)
    summary_document = payload.value if view.kind == "step" else context.value
    session = _try_decrypt(texts.session, keys).value
    titles = KeyringTitleReader(keys)
    lookup_texts, is_lookup_whole = decrypt_lookup_texts(texts.looked_up, keys)
    return msgspec.structs.replace(
        view,
        offered_scopes=build_scopes(texts.offered_scopes, "time", titles),
        conversation_scopes=build_scopes(texts.offered_scopes, "conversation", titles),
        user_request=_find_user_request(session),
        payload=payload.text or "",
        context=context.text,
        **build_effects(_try_decrypt(texts.effects, keys).value, payload.value)._asdict(),
        lookup_texts=lookup_texts,
        **mark_findings(texts.findings, payload.value)._asdict(),
        chain=_parse_run_summary(summary_document) if by_workflow else None,
        output=output.text,
        inquiries=tuple(inquiries),
        probe=None if view.probe is None else _add_why(view.probe, texts.why, keys),
        whole=payload.whole and context.whole and output.whole and is_lookup_whole,
    )


def _add_why(result: ProbeResult, sealed: Sealed | None, keys: Keyring) -> ProbeResult:
    why = _try_decrypt(sealed, keys)
    return msgspec.structs.replace(result, why=escape_text(why.value) if isinstance(why.value, str) else why.text or "")


class _DecryptedText(NamedTuple):
    """A decrypted text, or why it cannot be shown; ``text`` is None if there is nothing to decrypt."""

    text: str | None
    whole: bool = True
    value: Any = None
    is_withheld: bool = False


def _try_decrypt(sealed: Sealed | None, keys: Keyring) -> _DecryptedText:
    if sealed is None:
        return _DecryptedText(None)
    try:
        value = _decrypt_json(sealed, keys)
        return _DecryptedText(_format_json(value), value=value)
    except (SealingError, Unavailable, ValueError) as error:
        is_withheld = isinstance(error, KeyRefused) and error.code == NOT_A_READER
        return _DecryptedText(f"(cannot be shown: {escape_text(str(error))})", whole=False, is_withheld=is_withheld)


class _RawStep(msgspec.Struct, forbid_unknown_fields=True):
    step: str
    result: Any


class _RawRunSummary(msgspec.Struct, forbid_unknown_fields=True):
    """What the workflow engine writes for reviewers."""

    workflow: str
    run: str
    step: str
    began_by: str
    began_with: Any
    steps_before: list[_RawStep]


def _parse_run_summary(value: Any) -> RunSummary | None:
    """Parse a run summary. Return None if the value has other fields, so that it is shown whole instead."""
    try:
        raw = from_builtins(value, _RawRunSummary)
    except msgspec.ValidationError:
        return None
    return RunSummary(
        workflow=_escape_line(raw.workflow),
        run=_escape_line(raw.run),
        began_by=_escape_line(raw.began_by),
        began_with=_to_named_values(raw.began_with),
        steps_before=tuple(
            FinishedStep(_escape_line(step.step), _to_named_values(step.result)) for step in raw.steps_before
        ),
        step=_escape_line(raw.step),
    )


def _escape_line(text: str) -> str:
    return escape_text(text).replace("\n", "\\n")


def _to_named_values(value: Any) -> tuple[NamedValue, ...]:
    """Convert an object to one named value per field, and anything else to one value without a name."""
    if not isinstance(value, dict) or not value:
        return (NamedValue("", _format_json(value)),)
    return tuple(
        NamedValue(name if _PLAIN_NAME.fullmatch(name) else _format_json(name), _format_compact(field_value))
        for name, field_value in sorted(value.items())
    )


def _format_compact(value: Any) -> str:
    """Format a value as JSON, on one line if it is short."""
    line = _format_json(value, None)
    return line if len(line) <= LINE_CHARS_MAX else _format_json(value)
