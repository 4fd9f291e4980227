"""Check that the looked-up facts of a proof's decisions are those that a pool has signed. Pure.

This prevents a gate from recording `order_age_days = 3` where the worker has answered 45, and from granting a job on
the answer that an earlier decision has used. The proof has no key, so conditions on looked-up texts are taken as
recorded.
"""

from __future__ import annotations

from sluicegate.policies.rules.facts import LOOKUP_FAILED
from sluicegate.policies.rules.lookups import LookedUp, LookupTerms
from sluicegate.processors.base.lookups import may_answer_for
from sluicegate.processors.gate.lookups import derive_lookup_id, read_answer
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import KEY_ID, parse_principal


def check_lookup(records: ProvenRecords, terms: LookupTerms, decision: ev.Decision) -> tuple[str | None, str | None]:
    """Return why a decision's looked-up facts cannot be right, and what is proven about them. Either may be None."""
    recorded = {fact.name: fact.typed_value for fact in decision.facts}
    asked = _find_question(records, decision)
    if asked is None or recorded.get(LOOKUP_FAILED) is None:
        is_unknown = all(recorded.get(name) is None for name in terms.number_names)
        return None if is_unknown else "has looked-up facts, but no lookup was asked since the last decision", None
    record, answer = _find_answer(records, asked, decision) or (None, None)
    if record is None or answer is None:
        expected = terms.read_facts(LookedUp(has_failed=True))
        is_same = all(recorded.get(name) == value for name, value in expected.items())
        return None if is_same else "has looked-up facts that no answer in the proof gives", None
    key_id = dict(record.headers).get(KEY_ID, b"").decode(errors="replace")
    is_signed = parse_principal(key_id)[0] == "pool" and records.is_signed_by(record, key_id)
    if not is_signed or not may_answer_for(key_id, terms.pool) or answer.job_hash != decision.job_hash:
        return "rests on an answer that its pool has not signed for this job", None

    texts = {"facts": {name: "" for name, kind in terms.kinds.items() if kind == "text"}}
    expected = terms.read_facts(read_answer(answer, texts))
    if recorded[LOOKUP_FAILED] is True:  # a text may be missing, or the gate may have refused the whole answer
        is_same = all(recorded.get(name) in (None, value) for name, value in expected.items() if name != LOOKUP_FAILED)
    else:
        is_same = all(recorded.get(name) == value for name, value in expected.items())
    if not is_same:
        return "has other looked-up facts than the signed answer", None
    whose = "the agent API, for the agent's APPLICATION," if terms.source == ev.BY_APPLICATION else f"pool {terms.pool}"
    return None, f"the looked-up numbers and booleans are those that {whose} has signed for this job"


def _list_events_since_last_decision(records: ProvenRecords, decision: ev.Decision) -> list[ev.SubmissionEvent]:
    own = [event for event in records.list_own(ev.ReadingEvent) if event.submission_seq == decision.submission_seq]
    ends = (event.seq for event in own if isinstance(event, ev.Decision | ev.Held) and event.seq < decision.seq)
    since = max(ends, default=0)
    return sorted((event for event in own if since < event.seq <= decision.seq), key=lambda event: event.seq)


def _find_question(records: ProvenRecords, decision: ev.Decision) -> ev.LookupAwaited | None:
    events = _list_events_since_last_decision(records, decision)
    asked = [event for event in events if isinstance(event, ev.LookupAwaited) and event.reading is not None]
    return asked[-1] if asked else None


def _find_answer(
    records: ProvenRecords, asked: ev.LookupAwaited, decision: ev.Decision
) -> tuple[Record, ev.LookupAnswer] | None:
    lookup_id = derive_lookup_id(asked.agent_id, asked.job_id, asked.seq)
    for event in _list_events_since_last_decision(records, decision):
        record, cause = records.get_cause(event) or (None, None)
        if record is not None and isinstance(cause, ev.LookupAnswer) and cause.lookup_id == lookup_id:
            return record, cause
    return None
