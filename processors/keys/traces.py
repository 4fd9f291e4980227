"""Build the trace of a request or a job for one person: choose the calls, and decrypt those that the person may read.

Suppose that Ken serves the queue `support`, and opens a request about a refund for Ann:

    the same agent has read Ann's order in this conversation       shown, with its arguments and its reviewed result
    it has also made a call that the contract routes to `hr`       listed without content
    the refund names a job of Bob as its parent                    not listed

The person gets texts and no keys, because a job's key would also open an output that review has not seen yet.
docs/guides/request-trace.md has the rules for users.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from sluicegate.policies.people.requests import RequestedAction
from sluicegate.policies.people.thresholds import list_asked_groups
from sluicegate.policies.rules.facts import LOOKUP_FAILED
from sluicegate.processors.gate.facts import get_read_facts
from sluicegate.processors.gate.requests import ASK_LAYER, EARLIER_ASK_LAYER, GATE_LAYER
from sluicegate.processors.keys.call_index import Call, CallStore, Judgement, Position
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.errors import BadInput, KeyErased, SealingError
from sluicegate.schemas.events import LOOKUP_SOURCES, EarlierAgent, Fact, Reading, Sealed
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import check_key_id, to_lookup_key_id
from sluicegate.schemas.session import Session
from sluicegate.schemas.signed_requests import peek_claim
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.streams.keys.request import NOT_A_READER, KeyRefused, KeyRequest
from sluicegate.streams.keys.store import KeysMissing
from sluicegate.streams.keys.traces import CALLS_MAX, PAGE_BYTES_MAX, SECOND_REVIEW, Omission, Trace, TraceCall

if TYPE_CHECKING:
    from sluicegate.processors.keys.grounds import GroundChecker, Reader
    from sluicegate.schemas.sealing import Keyring

SEARCHED_CALLS_MAX: Final = 2_000
"""How many calls are searched for one trace. Other agents may have used the same conversation id."""
_SEQ_MAX: Final = 2**63 - 1
_BATCH_CALLS: Final = CALLS_MAX + 5
_BUILT_IN_LAYERS: Final = (GATE_LAYER, ASK_LAYER, EARLIER_ASK_LAYER)

JudgedCall = tuple[Call, Judgement]


class Case(NamedTuple):
    """The request or the job whose trace is built.

    Attributes:
        agent_id: Its agent.
        user: Its end user.
        conversation: Its conversation id.
        run_id: Its run, if it is a workflow's step.
        earlier_agents: The agents that have handed it on.
        end: The trace has the calls before this position.
        left_out: For a request, the agent and the `submission_seq` of its own job.
        home_queue: For a request that has asked only one queue or role, that name.
        is_probe: Whether the calls must look as they did at ``end``.
    """

    agent_id: str
    user: EndUser
    conversation: str | None
    run_id: str | None
    earlier_agents: Collection[EarlierAgent]
    end: Position
    left_out: tuple[str, int] | None = None
    home_queue: str | None = None
    is_probe: bool = False

    def includes(self, call: Call, judged: Judgement) -> bool:
        """Return whether a call with this case's conversation id or run belongs to the case."""
        if (call.agent_id, call.seq) == self.left_out:
            return False
        if judged.run_id is not None and judged.run_id == self.run_id:
            return True
        # A conversation id is the agent's own choice, so other agents count only if something proves the link.
        is_same_person = self.user.is_authenticated and _is_same_user(self.user, judged.user)
        own = _list_linked(self.agent_id, self.earlier_agents, trusts_parents=is_same_person)
        return not own.isdisjoint(_list_linked(call.agent_id, judged.earlier_agents, trusts_parents=is_same_person))


def _list_linked(agent_id: str, earlier: Collection[EarlierAgent], *, trusts_parents: bool) -> set[str]:
    """Return the agents whose conversation a job is part of. A workflow serves many agents, so it is never one."""
    agent_ids = {agent_id, *(agent.agent_id for agent in earlier if agent.is_verified or trusts_parents)}
    return {name for name in agent_ids if not name.startswith(WORKFLOW)}


def _is_same_user(first: EndUser, second: EndUser) -> bool:
    return (first.id, first.is_authenticated) == (second.id, second.is_authenticated)


class TraceBuilder:
    """Builds traces. Thread-safe. ``read_calls`` is `CallIndex.read`."""

    def __init__(self, grounds: GroundChecker, read_calls: Callable[[int | None], CallStore]) -> None:
        self._grounds, self._read_calls = grounds, read_calls

    def build(self, by: str, question: KeyRequest, keys: Keyring) -> Trace:
        """Return the trace that the signer with the key id ``by`` asks for.

        Raises KeyRefused if they may not read it, and Unavailable.
        """
        calls: list[JudgedCall] = []
        if question.job is None:
            case = self._find_request_case(by, question.request_id or "")
            store = self._read_calls(case.end.at_ms)
        else:
            store = self._read_calls(None)
            call, judged = self._require_readable(by, store.find(*question.job))
            links = judged.user, judged.conversation, judged.run_id, judged.earlier_agents
            case = Case(call.agent_id, *links, end=call.position)
            calls += [] if question.before else [(call, judged)]
        end = min(case.end, _parse_position(question.before)) if question.before else case.end
        with store.reading():
            older = _add_earlier_calls(calls, store, case, end)
            reader = self._grounds.load_reader(by, [name for call, _ in calls for name in call.request_ids])
            shown: list[TraceCall] = []
            for call, judged in calls:
                shown.append(_CallView(case, reader, call, judged).show(store, keys, question.tenant))
                if len(shown) < len(calls) and sum(one.count_chars() for one in shown) > PAGE_BYTES_MAX:
                    older = call.position
                    break
        return Trace(tuple(reversed(shown)), "" if older is None else ".".join(map(str, older)))

    def _find_request_case(self, by: str, request_id: str) -> Case:
        readable = self._grounds.check(by, [request_id])
        is_readable = readable.reads_all or request_id in readable.key_ids
        if not is_readable or (found := self._grounds.find_request(request_id)) is None:
            raise KeyRefused(NOT_A_READER, f"you may not decide request `{request_id[:80]}`, so you cannot read it")
        request, opened = found
        # A probe takes the place of its source. Later calls would show what has become of that source.
        source = self._grounds.find_request(opened.source_id) if opened.source_id else None
        real, asked = request if source is None else source[0], list_asked_groups(request)
        return Case(
            request.agent_id,
            get_user(request),
            request.correlation_id,
            request.run_id if request.agent_id.startswith(WORKFLOW) else None,
            request.earlier_agents,
            Position(real.created_at_ms, _SEQ_MAX, ""),
            left_out=(real.agent_id, real.submission_seq),
            home_queue=next(iter(asked)) if len(asked) == 1 else None,
            is_probe=opened.is_probe,
        )

    def _require_readable(self, by: str, call: Call | None) -> JudgedCall:
        reader = self._grounds.load_reader(by, [] if call is None else call.request_ids)
        if not reader.reads_all and not any(request.is_readable for request in reader.requests.values()):
            raise KeyRefused(NOT_A_READER, "you may not decide a request about this job, so you cannot read it")
        if call is None or call.judgement is None:
            raise BadInput("this job has no trace, because it is older than 30 days or has not been judged")
        return call, call.judgement


def _parse_position(text: str) -> Position:
    if (match := re.fullmatch(r"([0-9]{1,18})\.([0-9]{1,18})\.(.+)", text)) is None:
        raise BadInput("`before` is not the field `older` of a trace; leave it out to get the latest calls")
    return Position(int(match[1]), int(match[2]), match[3])


def _add_earlier_calls(calls: list[JudgedCall], store: CallStore, case: Case, end: Position) -> Position | None:
    """Append a case's calls before ``end``, newest first. Return where to go on if there may be older ones."""
    for _ in range(SEARCHED_CALLS_MAX // _BATCH_CALLS):
        batch = store.list_before(end, case.conversation, case.user, case.run_id, _BATCH_CALLS)
        for call in batch:
            if call.judgement is not None and case.includes(call, call.judgement):
                if len(calls) == CALLS_MAX:
                    return end
                calls.append((call, call.judgement))
            end = call.position
        if len(batch) < _BATCH_CALLS:
            return None
    return end


class _CallView:
    """What one person may see of one call in a case."""

    def __init__(self, case: Case, reader: Reader, call: Call, judged: Judgement) -> None:
        self._case, self._reader, self._call, self._judged = case, reader, call, judged
        self._requests = [reader.requests[name] for name in call.request_ids if name in reader.requests]
        self._has_own_right = reader.reads_all or any(request.is_readable for request in self._requests)
        """Whether the person may read the job without the trace."""

    def show(self, store: CallStore, keys: Keyring, tenant: str) -> TraceCall:
        """Return the call, with its content unless that must be left out."""
        case, call, judged = self._case, self._call, self._judged
        review_id = next(filter(None, (request.blind_review_id for request in self._requests)), None)
        is_too_late = case.is_probe and call.changed_at_ms > case.end.at_ms
        state: str = ("waiting" if judged.rules else "running") if is_too_late else call.view.state or "queued"
        listed = TraceCall(
            agent_id=call.agent_id,
            job_id=call.job_id,
            submitted_at_ms=call.at_ms,
            earlier_ms=case.end.at_ms - call.at_ms,
            topic=judged.topic,
            state=SECOND_REVIEW if review_id else state,
            review_id=review_id,
            on_behalf_of=judged.user.id,
            user_source=judged.user.source,
            names_other_user=judged.user.id is not None and not _is_same_user(case.user, judged.user),
            omission=self._find_omission(),
        )
        if listed.omission is not None:
            return listed
        try:
            content = self._decrypt(store, keys, tenant, shows_outcome=not review_id and not is_too_late)
        except KeyErased:
            content = {"omission": "erased"}
        except (SealingError, KeysMissing):  # one job's key must not hide the other calls
            content = {"omission": "unavailable"}
        return msgspec.structs.replace(listed, **content)

    def _find_omission(self) -> Omission | None:
        if self._has_own_right:
            return None
        if not _is_same_user(self._case.user, self._judged.user):
            return "other_user"
        if self._judged.run_id not in (None, self._case.run_id):
            return "other_run"
        return "other_queue" if self._is_routed_elsewhere() else None

    def _is_routed_elsewhere(self) -> bool:
        """Return whether the policy has chosen other people for the job. If that is no longer known, it counts."""
        reader, judged, policy = self._reader, self._judged, self._reader.policy
        if len(self._requests) < len(self._call.request_ids):
            return True
        # A request records whom the policy asked at the time, so a later policy opens the job to nobody else.
        asked = {group for request in self._requests for group in request.asked_groups}
        if asked - {policy.requests.default_queue, self._case.home_queue}:
            return True
        written_rules = (rule for rule in judged.rules if rule.layer not in _BUILT_IN_LAYERS)
        if not asked and any(rule.key not in policy.rule_keys for rule in written_rules):
            return True
        action, recorded = policy.get_action(judged.topic), [*judged.facts, *self._call.private_facts]
        facts = {fact.name: fact.typed_value for fact in recorded}
        facts |= get_read_facts(policy, judged.topic, Reading(facts=recorded))
        tags = frozenset({*judged.tags, *action.risk_tags})
        requested = RequestedAction(self._call.agent_id, judged.topic, tags, facts, tags.difference(action.risk_tags))
        routed = policy.requests.list_routed_groups(judged.rules, action, requested) - {self._case.home_queue}
        return not all(map(reader.is_in_group, routed))

    def _decrypt(self, store: CallStore, keys: Keyring, tenant: str, *, shows_outcome: bool) -> dict[str, Any]:
        """Return the fields of a `TraceCall` that have content. Raises KeyErased, SealingError and KeysMissing."""
        call, judged = self._call, self._judged
        if (intent := store.get_intent(call)) is None:
            return {"omission": "unavailable"}

        def read(sealed: Sealed | None, key_id: str = intent.key_id) -> str | None:
            # Agents and workers name the keys, and could copy an envelope of another job into their own record.
            if sealed is None or sealed.key_id != key_id:
                return None
            return keys.open(sealed)[0].decode(errors="replace")

        if intent.key_id:
            if fault := check_key_id(intent.key_id, tenant, call.agent_id, call.job_id):
                raise SealingError(fault)
            keys.leaf(intent.key_id)  # an erasure also counts if all texts are too large to show
        looked_up = [fact for fact in call.private_facts if fact.source in LOOKUP_SOURCES]
        answer = store.get_lookup_answer(call) if self._has_own_right and shows_outcome else None
        result = store.get_result(call) if shows_outcome else None
        # After an edit, the title and the looked-up facts are those of the edited job.
        is_current = shows_outcome or not judged.edits
        titles = [judged.title] if judged.title is not None and is_current else []
        return {
            "title": next(iter(KeyringTitleReader(keys).open(titles)), None),
            "user_request": _read_user_request(read(intent.session)),
            "arguments": read(intent.main),
            "context": read(intent.context),
            "edits": tuple(filter(None, map(read, judged.edits if shows_outcome else ()))),
            "looked_up_facts": _select_values(judged.topic, looked_up, self._reader) if is_current else {},
            "lookup_source": looked_up[0].source if looked_up else "",
            "looked_up_texts": None if answer is None else read(answer.main, to_lookup_key_id(intent.key_id)),
            "result": None if result is None else read(result.main),
            "is_redacted": result is not None and result.is_redacted,
        }


def _select_values(topic: str, facts: Iterable[Fact], reader: Reader) -> dict[str, float | bool | None]:
    """Return the looked-up numbers and booleans. The log lists a text without its value."""
    lookup = reader.policy.get_action(topic).lookup
    texts = {name for name, kind in (lookup.kinds.items() if lookup else ()) if kind == "text"}
    return {fact.name: fact.typed_value for fact in facts if fact.name not in texts and fact.name != LOOKUP_FAILED}


def _read_user_request(text: str | None) -> str | None:
    try:
        session = Session() if text is None else from_json(text.encode(), Session)
    except (msgspec.DecodeError, RecursionError):
        return None
    words = session.request or peek_claim(session.signed_request, "request") or ""
    return words.encode(errors="replace").decode() or None
