"""Describe each event in one plain sentence, for `sluicegate tail`, the demo and proofs. Pure.

    >>> describe_event(ev.MemberRevoked(command_id="c1", by="person/ada", member_id="m-7"))
    'ada revokes the enrolment m-7'

Each event class has a template that names its fields. A template can make a phrase optional: `{reason:, because @}`
prints the phrase after the colon with the field in place of `@`, or nothing if the field is empty. In templates that
are f-strings, the braces around fields are doubled.

All text from events is escaped, so that nothing in the log can send control codes to a terminal.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, Final, Self

from sluicegate.processors.notify.delivery_state import BEGIN, CHANNEL, GIVEN_UP
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL, BY_MODEL, BY_PROBE
from sluicegate.schemas.job_events import REPORTED_OUTCOMES
from sluicegate.streams.contract.topics import SNAPSHOTS
from sluicegate.text.fact_sources import describe_fact
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

JOB: Final = "job {job_id} of {agent_id}"
REQUEST: Final = "request {request_id} ({kind}{job_id:, job @}, agent {agent_id})"
WORKER: Final = "worker {worker_id}"

SENTENCES: Final[Mapping[type[ev.Event], str]] = {
    # jobs
    ev.Intent: "{agent_id} wants to run {topic}{risk_tags: [@]} as job {job_id}{ask:, if a person approves}",
    ev.Withdrawal: "{agent_id} cancels job {job_id}{reason:: @}",
    ev.Decision: f"{{decision}}: {JOB}{{constraints: within @}}{{reason:: @}}{{rules: (@)}}"
    "{observed.decision:; only observed, otherwise @}{break_glass:; under emergency access @}"
    "{permit_ids:; under permit @}{asks:; @}",
    ev.Granted: f"the gate grants {JOB}, attempt {{attempt}}, to pool {{pool}}{{constraints: within @}}; "
    "it must start by {start_by_ms}{basis:; @}",
    ev.Repeated: f"{JOB} was submitted again; it is {{state}}{{decision:, and the decision @ still applies}}",
    ev.Held: f"{JOB} is held, because {{scope}} is paused",
    ev.AttemptLost: f"the worker of {JOB} was lost; request {{request_id}} asks whether to try again",
    ev.Reopened: f"{JOB} is open again, because its report has come",
    ev.Answered: "the gate passes on the answer of {agent_id} about job {job_id}",
    ev.NotWithdrawn: f"{JOB} is not withdrawn: {{reason}}",
    ev.Noted: "noted: {kind}{job_id: of job @}{detail:: @}",
    ev.Grant: "pool {pool} receives the grant of job {job_id}, attempt {attempt}, {topic}{constraints: within @}",
    ev.Started: f"{WORKER} starts {JOB}, attempt {{attempt}}",
    ev.Lapsed: f"{WORKER} received the grant of {JOB} too late, after {{start_by_ms}}; it did not run",
    ev.GrantRefused: f"{WORKER} refuses to run {JOB} [{{code}}]: {{message}}",
    ev.Progressed: f"{WORKER} is still running {JOB}, attempt {{attempt}}",
    ev.Ended: f"{WORKER} ended {JOB}, attempt {{attempt}}: {{outcome}}{{detail:, @}}",
    ev.StopAnswered: f"{WORKER} was asked to stop {JOB}, attempt {{attempt}}: {{answer}}{{detail:, @}}",
    ev.AttemptOpened: f"output review waits for attempt {{attempt}} of {JOB}",
    ev.AttemptStarted: f"output review accepts the start of attempt {{attempt}} of {JOB}",
    ev.AttemptRenewed: f"attempt {{attempt}} of {JOB} has shown that it is alive",
    ev.AttemptReopened: f"output review accepts the late report of {JOB}",
    ev.Parked: f"{{event_type}} of {JOB} came early, and waits",
    ev.AttemptEnded: f"attempt {{attempt}} of {JOB} did not finish: {{outcome}}{{detail:, @}}",
    ev.Quarantined: f"the output of {JOB} is held for a person until {{expires_at_ms}}: "
    "{output_safety_decision} by rule {rule}{reason:, @}",
    # trust
    ev.Incident: "incident {kind} of {agent_id}{job_id: in job @}{note:: @}",
    ev.IncidentRecorded: "the gate records an incident of {agent_id}{job_id: in job @}: {detail}",
    ev.BreachRecorded: f"the gate records a breach by {JOB}: {{detail}}",
    ev.ScoreChanged: "the score of {agent_id} has changed",
    ev.LevelChanged: "autonomy level of {agent_id}{domain: in domain @}: {change}, {level_before} to {level}{by:, by @}"
    "{reason:, @}",
    ev.Finding: f"{{by}} finds {JOB} {{finding}}{{error_class: (@)}}{{severity: of severity @}}"
    "{replaces:, instead of @}{note:: @}",
    ev.Correction: "a reviewer asks the desk to change the finding of request {request_id} to {finding}: {reason}",
    ev.CorrectionAccepted: f"{{by}} changes the finding about {JOB} to {{finding}}"
    "{needs_second_person:, if a second person agrees}: {reason}",
    ev.CorrectionForwarded: f"the gate is told that the finding about {JOB} is now {{finding}}",
    # permits and confirmations
    ev.PermitOffered: f"a reviewer may remember {JOB} as {{permit_id}} until {{until_ms}}",
    ev.PermitGiven: f"{{given_by}}{{is_from_user:the agent's user}} gives permit {{permit_id}} after {JOB}, "
    "for {permit.uses_max} uses",
    ev.PermitUsed: f"{JOB} runs under permit {{permit_id}}, use {{uses}}",
    ev.PermitEnded: "permit {permit_id} of {agent_id} ends: {end}{by:, by @}{job_id:, after job @}{reason:: @}",
    ev.PermitCommand: "a reviewer asks the desk to {action} permit {permit_id} of {agent_id}{reason:: @}",
    ev.PermitCommandAccepted: "{by}: {action} permit {permit_id} of {agent_id}",
    ev.PermitCommandForwarded: "the gate is told by {by} to {action} permit {permit_id} of {agent_id}",
    ev.PermitsRecalled: "the gate is told to end the permits that {person} gave to {agent_id}",
    ev.Confirmation: "{agent_id} reports on the question to its user about job {job_id}: {answer}",
    ev.ConfirmationRecorded: f"the question to the user about {JOB}: {{answer}}; this is no approval",
    # conversations
    ev.GrantWithdrawn: f"the workers are told not to start {JOB}",
    ev.Reinstatement: "an identical call of {agent_id} joins job {job_id}",
    ev.Delivery: "the agent API reports on the delivery of the result of job {job_id} to {agent_id}",
    ev.DeliveryRecorded: f"the result of {JOB} is delivered: {{is_delivered}}",
    ev.UserRequest: "the agent API reports what the user of {agent_id} has written in {job_id}",
    ev.UserRequestRecorded: "the user of {agent_id} has written in {job_id}",
    ev.ConversationEnded: "{agent_id} ends the conversation {conversation}",
    # approvals
    ev.ApprovalRequest: f"{REQUEST} goes to queue {{queue}} until {{expires_at_ms}}{{reason:: @}}",
    ev.RequestErased: "the key service reports that the payload of request {request_id} is erased",
    ev.RequestWithdrawn: "{origin} withdraws request {request_id}{reason:: @}",
    ev.Verdict: "a verdict arrives in the name of {approver_id}, for the desk to check: {verdict} request {request_id}"
    "{choice: (@)}{constraints: within @}{reason:: @}",
    ev.Viewed: "{approver_id} asks to see the unmasked output of request {request_id}",
    ev.RequestOpened: f"{REQUEST} opens in queue {{queue}} until {{expires_at_ms}}{{reason:: @}}",
    ev.RequestEscalated: f"{REQUEST} escalates from queue {{queue_before}} to {{queue}}{{by:, sent by @}}, "
    "until {expires_at_ms}{note:: @}",
    ev.VerdictAccepted: "{approver_id}{acting_for: for @}: {verdict} request {request_id}{job_id: (job @)}"
    "{ticket_system:, reported by @}{ticket:, in ticket @}{choice:, @}{edited:, with an edit of @}"
    "{dropped_approvers: (no longer counted, since their key or login is no longer valid: @)}"
    "{still_needed: (still needed: @)}{reason:: @}",
    ev.ViewAccepted: "{approver_id} sees the unmasked output of job {job_id}",
    ev.Resolution: f"{REQUEST} was {{outcome}}{{choice: (@)}}{{verdicts: by @}}{{constraints: within @}}",
    ev.Question: f"a reviewer asks about {JOB}: {{text}}",
    ev.Questioned: "{agent_id} is asked about job {job_id}: {text}",
    ev.Answer: "{agent_id} answers question {question_id} about job {job_id}",
    ev.RequestAnswered: "the desk receives the answer of {agent_id} about job {job_id}",
    ev.RequestTitle: "the desk receives the title for request {request_id}",
    ev.RequestTitled: "request {request_id} gets the title of the edited job",
    ev.Compared: f"the gate compares {JOB} with the jobs of other agents",
    ev.LookupAwaited: f"{JOB} waits for its lookup or its scanners",
    ev.Lookup: f"pool {{pool}} is asked about {JOB}{{scanner:, for the scanner @}}",
    ev.LookupAnswer: f"{{worker_id}} answers {{has_failed:with an error }}about {JOB}",
    ev.PrivateFacts: f"the gate records the facts about {JOB}, where agents cannot read them{{facts:: @}}"
    "{findings:; findings: @}",
    ev.Comparison: f"the desk is asked what other agents did, for {JOB}",
    ev.ComparisonAnswered: f"what other agents did, for {JOB}{{same.state:: the same action is @}}"
    "{same.job_id:, job @}{same.agent_id: of @}",
    ev.Relay: "the desk gets a message for {to_key} about work that was handed to {agent_id}{job_id:, job @}",
    ev.Relayed: "{to_key} gets a message about work that was handed to {agent_id}{job_id:, job @}",
    ev.ActionEnded: f"the desk learns that {JOB} ended: {{outcome}}",
    # the desk
    ev.Handling: "a reviewer asks the desk to {action} request {request_id}{to:, to @}{until_ms:, until @}{note:: @}",
    ev.Handled: "{by}: {action} request {request_id}{to:, to @}{until_ms:, until @}{note:: @}",
    ev.Duty: "the desk is asked to change the duty of {person}: {action}{to: to @}{until_ms: until @}{reason:, @}",
    ev.DutyChanged: "duty of {person}: {action}{to: to @}{queues: in @}{until_ms: until @}{reason:, @}",
    ev.Alarm: "oversight raises alarm {code}{queue: in queue @}: {message}",
    ev.Alarmed: "alarm {code}{queue: in queue @}: {message}",
    # probes, and a model that reviews first
    ev.ProbePlanted: "the gate plants {skipped:no }probe{request_id: @} for request {source_id} ({kind})"
    "{flaw:, with the flaw @}{skipped:: @}",
    ev.ScoresRecorded: "the desk records {replaces_all:all }scores{scores:: @}",
    ev.ModelVerdict: "a model's answer to request {request_id} arrives, for the desk to check: {answer}",
    ev.RequestPassedOn: "request {request_id} (job {job_id}) goes from the model {model_id} to people",
    ev.SignOffRequested: "the model {model_id} has earned the rule {rule}; request {request_id} asks for a sign-off",
    # workflows
    ev.Trigger: "{agent_id} reports {trigger}, to start run {run_id}",
    ev.RunGranted: f"the workflow engine may start a run for {JOB}",
    ev.RunOutput: "run {worker_id} returned {output_size_bytes} encrypted bytes",
    ev.RunOutputReviewed: "output review decides {output_safety_decision} for the output of run {run_id}{reason:: @}",
    ev.RunCommand: "request to {action} run {run_id}{step: from step @}{reason:: @}",
    ev.RunStarted: "run {run_id} of workflow {workflow} starts, by {agent_id}",
    ev.StepChanged: "run {run_id}{step:, step @}: {change}, attempt {attempt}{branch:, continues with @}{reason:: @}",
    ev.RunChanged: "{by}: {action} run {run_id}{step: from step @}{reason:: @}",
    ev.RunEnded: "run {run_id} of workflow {workflow} ended: {outcome}{reason:, @}",
    # control
    ev.TimerRequest: "{owner} sets a timer for {fire_at_ms}: {timer_id}",
    ev.TimerFired: "timer {timer_id} of {owner} fires, set for {fire_at_ms}",
    ev.Command: "{by}: {kind} {scope}{policy_snapshot:, policy @}{previous: instead of @}{level:, level @}"
    "{domain: in domain @}{epoch:, epoch @}{logic_version:, logic @}{detector_version:, detectors @}"
    "{until_ms: until @}{reason:: @}{difference: (@)}",
    ev.KeysRenewed: "{by} renews the tenant's keys, renewal {number}; every enrolment ends{reason:: @}",
    ev.AliasMatched: "{person} is barred under their user name or e-mail address",
    ev.TreeExtended: "records are added to the log's tree, from leaf {first_leaf} on",
    ev.CheckpointSigned: "a checkpoint of the log's first {size} records is signed",
    ev.KeysListed: "the public keys of operators and services are listed",
    ev.MemberEnrolled: "{by} enrols the {role} {name} as {member_id}",
    ev.MemberRevoked: "{by} revokes the enrolment {member_id}",
    ev.LoginChecked: "a web UI says that {issuer} knows {subject}{groups:, in the groups @}",
    ev.LoginAccepted: "the desk accepts the login of {subject}{groups:, in the groups @}",
    ev.TokenChanged: "{by} changes the tokens of {scope}{token_sha256:: it gets a new one}{revokes:: @ is revoked}"
    "{keeps_others:; its other tokens stay valid}"
    "{expires_at_ms: until @}",
    ev.KeyIssued: "the key service gives {person} a key of request {request_id}",
    ev.TraceViewed: "the key service shows {person} the calls in a trace",
    ev.KeysMade: "the key service makes the keys of {agent_id} for {month}",
    ev.KeysErased: "{by} erases keys of {agent_id} for {month}{job_digits:, job @}: {reason}",
    ev.SnapshotPublished: "{publisher} publishes policy {name}{git_commit:, commit @}{git_dirty: with local changes}",
    ev.DeadLetter: "{application} failed on {cause.topic}/{cause.partition}/{cause.offset} [{reason}]: {message}",
}
_AGENT_RUN_SENTENCES: Final[Mapping[type[ev.Event], str]] = {
    ev.Decision: f"{SENTENCES[ev.Decision]}; the agent runs such jobs itself, so no worker enforces this",
    ev.Granted: f"the gate permits {JOB}{{constraints: within @}} until {{start_by_ms}}{{basis:; @}}",
    ev.Grant: "the agent API receives the grant of job {job_id}, attempt {attempt}, {topic}{constraints: within @}",
    ev.Started: "{agent_id} claims the grant for job {job_id}, attempt {attempt}",
    ev.AttemptStarted: f"the grant for {JOB}, attempt {{attempt}}, is claimed",
    ev.GrantRefused: f"the agent API does not issue the grant for {JOB} [{{code}}]: {{message}}",
    ev.Output: "{agent_id} reports {output_size_bytes} encrypted bytes as the output of job {job_id}",
    ev.Ended: "{agent_id} reports the end of job {job_id}: {outcome}",
}
"""The templates for a job that its agent runs itself."""
_USER_CLAUSES: Final = {
    "agent": "",
    "token": "; a token has authenticated the user {on_behalf_of}",
    "front_end": "; a front end has authenticated the user {on_behalf_of}",
}
"""What is added to the sentence of an event, by its `user_source`."""


def describe_event(event: ev.Event) -> str:
    """Describe an event in one line without a full stop."""
    runner = getattr(event, "pool", None) or getattr(event, "worker_id", None) or ""
    if runner.partition(".")[0] == AGENT_POOL and type(event) in _AGENT_RUN_SENTENCES:
        template = _AGENT_RUN_SENTENCES[type(event)]
    elif (choose := _TEMPLATE_CHOOSERS.get(type(event))) is not None:
        template = choose(event)
    else:
        template = SENTENCES[type(event)]
    return (template + _USER_CLAUSES[getattr(event, "user_source", "agent")]).format_map(_Fields(event))


def _choose_refused(event: ev.Refused) -> str:
    sender = "{agent_id: of @}"
    if not event.authenticated:  # a verdict or a worker's report names an agent, but does not claim to come from it
        is_own = event.subject in ("intent", "input", "confirmation", "answer")
        sender = "{agent_id:, claimed to be from @}" if is_own else "{agent_id: for @}"
    return f"refused [{{code}}]: {{subject}}{{job_id: of job @}}{sender}: {{message}}{{incident: (incident)}}"


def _choose_closed(event: ev.Closed) -> str:
    decider = "" if event.outcome in REPORTED_OUTCOMES else "{by: by @}"  # nobody decides how a run ends
    return f"{JOB} ended: {{outcome}}{decider}{{reason:, @}}"


def _choose_breached(event: ev.Breached) -> str:
    return f"{JOB} {'was stopped from exceeding' if event.prevented else 'exceeded'} {{constraint}}: {{detail}}"


def _choose_output(event: ev.Output) -> str:
    manner = "returned" if event.succeeded else "failed with"
    if event.interrupted:
        manner = "was interrupted, and reported"
    return f"{WORKER} {manner} {{output_size_bytes}} encrypted bytes for {JOB}"


def _choose_result(event: ev.Result) -> str:
    end = "was interrupted" if event.outcome == "interrupted" else event.outcome
    delivery = "is delivered to the agent" if event.is_released else "is withheld"
    review = "{output_safety_decision} by rule {rule}{choice:, @}{by: by @}"
    review += "{observed_decision:, only observed, otherwise @}"
    return f"{JOB} {end}; output review: {review}; the result {delivery}"


def _choose_audit_drawn(event: ev.AuditDrawn) -> str:
    manner = "as a rule requires" if event.mandatory else "with probability {probability}"
    drawn = "is sampled for audit in queue {queue}" if event.drawn else "is not sampled for audit"
    return f"{JOB}, {{outcome}}, {drawn}, drawn {manner} (stratum {{stratum}})"


def _choose_second_review(event: ev.SecondReviewDrawn) -> str:
    when = "before the job runs" if event.before_grant else "afterwards"
    drawn = f"needs a second review {when}" if event.drawn else "needs no second review"
    return f"the approval of {JOB} {drawn}, drawn with probability {{probability}}"


def _choose_resolved(event: ev.Resolved) -> str:
    if event.by == BY_PROBE:
        return "request {request_id} was a probe, and has ended; nothing has run"
    request = "request {request_id}{job_id: (job @)} of {agent_id}"
    if event.outcome == "withdrawn" and (event.by or "").startswith(BY_MODEL):
        return f"{request} is not approved by {{by}}, and is left to the agent's user"
    return f"{request} is {{outcome}}{{choice: (@)}}{{by:, closed by @}}"


def _choose_probe_drawn(event: ev.ProbeDrawn) -> str:
    return f"request {{source_id}} gets {'a' if event.drawn else 'no'} probe, drawn with probability {{probability}}"


def _choose_probe_revealed(event: ev.ProbeRevealed) -> str:
    if event.skipped:
        return "the probe for request {source_id} ({kind}) is skipped: {skipped}"
    answers = (("{reviewer_id}", event.caught), ("the model {model_id}", event.model_caught))
    results = [f"{who} {'caught' if caught else 'missed'} it" for who, caught in answers if caught is not None]
    if event.reviewer_id is not None and event.caught is None:
        results.append("{reviewer_id} changed it in a way that does not count")
    return f"probe{{request_id: @}} ({{kind}}) had the flaw {{flaw}}: {', '.join(results) or 'nobody decided it'}"


def _choose_model_answered(event: ev.ModelAnswered) -> str:
    if event.sign_off_ids:
        return "the model {model_id} decides request {request_id}: {answer}, under sign-off {sign_off_ids}"
    return "the model {model_id} answers request {request_id}: {answer}; this decides nothing"


def _choose_acknowledged(event: ev.Acknowledged) -> str:
    subject = "snapshot" if event.topic == SNAPSHOTS else "command"
    if not event.accepted:
        return f"gate {{instance}} refuses {subject} {{command_id}} [{{code}}]"
    return f"gate {{instance}} accepts {subject} {{command_id}}{{code:, @}}{{policy_snapshot:; active policy @}}"


def _choose_notice(event: ev.Notice) -> str:
    if event.subject == BEGIN:
        return "notify saves its position in the log for channel {channel}; no message is sent"
    if event.subject == CHANNEL:
        return "channel {channel} works again" if event.status == "sent" else "channel {channel} is failing{detail:: @}"
    if event.subject == GIVEN_UP:
        return "notify gives up on a message to channel {channel}{request_id: (request @)}{detail:: @}"
    return "message to channel {channel} ({subject}{request_id:, request @}): {status}{detail:, @}"


_TEMPLATE_CHOOSERS: Final[Mapping[type[ev.Event], Callable[[Any], str]]] = {
    ev.Refused: _choose_refused,
    ev.Closed: _choose_closed,
    ev.Breached: _choose_breached,
    ev.Output: _choose_output,
    ev.Result: _choose_result,
    ev.AuditDrawn: _choose_audit_drawn,
    ev.SecondReviewDrawn: _choose_second_review,
    ev.Resolved: _choose_resolved,
    ev.ProbeDrawn: _choose_probe_drawn,
    ev.ProbeRevealed: _choose_probe_revealed,
    ev.ModelAnswered: _choose_model_answered,
    ev.Acknowledged: _choose_acknowledged,
    ev.Notice: _choose_notice,
}
"""Events whose template depends on a field."""
_ASKED: Final = {"user": "its user is asked", "model": "a model is asked first", "reviewers": "reviewers are asked"}
_BASES: Final = {
    "observe": "the rules that would stop it are only observed",
    "permit": "the permit {} covers it",
    "user_permit": "its user's permit {} covers it",
    "user": "its user was asked to confirm it",
    "developer": "its developer confirmed it, which is no independent approval",
    "model": "the model {} approved it",
    "timeout": "nobody answered in time",
    "emergency": "the emergency access {} covers it",
}
"""The phrases for what the preceding lines do not already say: a decision that allows, or a reviewer's verdict."""
_ENUM_FIELDS: Final = frozenset(
    ("kind", "outcome", "state", "action", "status", "change", "answer", "code", "end", "flaw", "skipped")
)
"""Fields that hold enum values, whose underscores are printed as spaces."""


class _Fields(dict[str, "_Field"]):
    """The fields of an event, for a template."""

    def __init__(self, event: ev.Event) -> None:
        super().__init__()
        self._event = event

    def __missing__(self, name: str) -> _Field:
        return _Field(name, getattr(self._event, name))


class _Field:
    """A field for `str.format`: its text, or the format spec with the text in place of `@`."""

    def __init__(self, name: str, value: Any) -> None:
        self._name, self._value = name, value

    def __getattr__(self, name: str) -> Self:
        return type(self)(name, getattr(self._value, name, None))

    def __format__(self, phrase: str) -> str:
        text = format_field(self._name, self._value)
        if not phrase:
            return text
        return phrase.replace("@", text) if text else ""


def format_field(name: str, value: Any) -> str:
    """Format a field's value as escaped text; empty if it is absent."""
    if value is None or value is False or value == "":
        return ""
    if name.endswith("_ms"):
        return format_time(value)
    if name in _FIELD_FORMATS:
        return _FIELD_FORMATS[name](value)
    if isinstance(value, list):
        return ", ".join([format_field("", item) for item in value])
    if isinstance(value, ev.RuleRef):
        return escape_line(f"{value.layer}/{value.id}")
    if isinstance(value, ev.Score):
        return escape_line(f"{value.kind} {value.name} caught {value.caught} of {value.probes} ({value.status})")
    if isinstance(value, ev.Fact):
        return escape_line(describe_fact(value.name, value.typed_value, value.source))
    if isinstance(value, ev.TextFinding):
        place = f" in {value.field}" if value.field else ""
        return escape_line(f"{value.kind}{place}" + (f" (scanner {value.scanner})" if value.scanner else ""))
    if isinstance(value, ev.VerdictRef):
        return escape_line(value.approver_id)
    return escape_line(value.replace("_", " ") if name in _ENUM_FIELDS else str(value))


def format_constraints(constraints: str) -> str:
    """Format an event's constraints, as in `max_runtime_sec 300, read_only true`; empty for none."""
    try:
        parsed = json.loads(constraints)
    except ValueError:
        return f"`{escape_line(constraints)}`"
    if not isinstance(parsed, dict):
        return ""
    return ", ".join(
        [f"{escape_line(name)} {escape_line(_format_value(value))}" for name, value in sorted(parsed.items())]
    )


def _format_value(value: Any) -> str:
    if isinstance(value, list):
        return "[" + ", ".join([str(item) for item in value]) + "]"
    return value if isinstance(value, str) else json.dumps(value)


def _format_basis(basis: list[ev.Basis]) -> str:
    return ", and ".join(_BASES[entry.kind].format(escape_line(entry.id)) for entry in basis if entry.kind in _BASES)


_FIELD_FORMATS: Final[Mapping[str, Callable[[Any], str]]] = {
    "constraints": format_constraints,
    "by": lambda key_id: escape_line(key_id.removeprefix("person/")),
    "asks": lambda asked: _ASKED.get(asked, ""),
    "basis": _format_basis,
}
