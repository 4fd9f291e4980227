"""Build the `Subject` that the policy judges for an intent: its tags, its autonomy level and its facts. Pure.

Suppose that `actions.yaml` has this entry:

    - { topics: [job.refund], risk_tags: [money], facts: { amount_usd: order.total } }

For the payload `{"order": {"total": 500}}`, `inspect_payload` finds the amount, and `assemble_subject` returns a
subject with the tag `money` and these facts:

    amount_usd: 500     declared, so it is read from the payload; None if it is missing or invalid
    confidence: 0.9     reported by the agent
    retry_count: 0      computed by the gate from the log, like `first_time_action` and time windows

Test cases and explanations have no log, so their computed facts are those of an agent's first intent.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from sluicegate.policies.calls.arguments import read_arguments
from sluicegate.policies.calls.conversation_files import HasMark, apply_marks
from sluicegate.policies.calls.effects import collect_tags
from sluicegate.policies.calls.files import Place, make_place
from sluicegate.policies.calls.targets import KnownTargets, open_signed_request
from sluicegate.policies.documents.calls import ADAPTER
from sluicegate.policies.documents.output import MESSAGE_TAG
from sluicegate.policies.output.outbound import review_outbound
from sluicegate.policies.output.review import find_phrase_tags
from sluicegate.policies.rules.conditions import AGENT_FACTS, TextValue, normalize_entries
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE, SUMMABLE_FACTS
from sluicegate.policies.rules.lookups import MESSAGE, LookedUp
from sluicegate.policies.rules.windows import COUNT, MILLIONTHS, OVERFLOW_VALUE, from_millionths, to_millionths
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.schemas.lookup_answers import list_recipient_values
from sluicegate.schemas.session import SHORTENED, Session

if TYPE_CHECKING:
    from sluicegate.policies.rules.actions import Action
    from sluicegate.policies.rules.intents import IntentDocument
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.schemas.effects import Effect
    from sluicegate.schemas.events import Intent, TextFinding

NO_SESSION: Final = Session()


class Findings(NamedTuple):
    """What a payload says: its declared facts and conditions, its derived tags, and how it breaks its schema."""

    facts: Mapping[str, FactValue]
    tags: tuple[str, ...] = ()
    schema_violation: str | None = None
    effects: tuple[Effect, ...] = ()
    outbound: tuple[TextFinding, ...] = ()


def merge_tags(action: Action, risk_tags: list[str] | tuple[str, ...]) -> tuple[str, ...]:
    """Return the tags of the topic and of the intent. An agent can add tags, but not remove any."""
    return tuple(sorted({*action.risk_tags, *risk_tags}))


def find_claimed_tags(action: Action, agent_id: str, given: Iterable[str], derived: Collection[str]) -> frozenset[str]:
    """Return those of an intent's tags that rest on its agent's word alone.

    A workflow's tags come from the policy. A coding agent's hook reports the sandbox, and a policy uses that on
    purpose. A customer writes the incoming message, so the tags that derive from it always count as claims.
    """
    of_message = frozenset(tag for tag in derived if tag.startswith(MESSAGE_TAG)).difference(action.risk_tags)
    if agent_id.startswith(WORKFLOW):
        return of_message | {tag for tag in given if tag.startswith(MESSAGE_TAG) and tag not in action.risk_tags}
    reported = [CONFINED] if action.pool == AGENT_POOL else []
    return frozenset(given).difference(action.risk_tags, derived, reported) | of_message


def extract_declared_facts(action: Action, payload: Any, looked_up: LookedUp | None = None) -> dict[str, FactValue]:
    """Return the declared facts in this payload, and those of the action's lookup.

    A boolean in place of an amount counts as missing, because the log and a reviewer would see `true` as 1.
    """
    facts = {name: fact.extract(payload) for name, fact in action.facts.items()}
    if action.lookup is not None:
        facts |= action.lookup.read_facts(looked_up)
    return facts | {name: None for name in SUMMABLE_FACTS if isinstance(facts.get(name), bool)}


def accept_session(policy: CompiledPolicy, intent: Intent, claimed: Session, at_ms: int) -> Session:
    """Return the session with only those words of the user's request that the intent's action trusts.

    The action's `request_from` lists the trusted sources: the agent's adapter, or front ends that sign the request.
    A workflow's step gets its caller's words only so that rules can test them, and trusts none. Nor does any action
    trust a message that an adapter has only found in its framework, because a model may have written it.
    """
    sources = () if intent.agent_id.startswith(WORKFLOW) else policy.get_action(intent.topic).request_from
    keys = [policy.front_end_keys[name] for name in sources if name != ADAPTER]
    texts = [claimed.request] if ADAPTER in sources and not intent.is_request_untrusted else []
    if keys and claimed.signed_request:
        texts.append(open_signed_request(claimed.signed_request, keys, intent.agent_id, intent.correlation_id, at_ms))
    return msgspec.structs.replace(claimed, request="\n".join(texts), signed_request="")


def find_place(action: Action, session: Session) -> Place:
    """Return where a call runs. Only an agent that runs a call itself can say in which folder."""
    workspace, more_folders = action.workspace, action.more_folders
    if workspace == ADAPTER:
        workspace, more_folders = session.workspace, (*more_folders, *session.more_folders)
    cwd = session.cwd if action.pool == AGENT_POOL else None
    return make_place(workspace, cwd, session.run_folders, more_folders, session.hook_files)


def evaluate_conditions(
    policy: CompiledPolicy, topic: str, agent_id: str, payload: Any, session: Session, looked_up: LookedUp | None = None
) -> dict[str, FactValue]:
    """Evaluate the conditions on text that apply to a topic, and return the outcomes by the name of the condition."""
    if not (conditions := policy.get_conditions(topic)):
        return {}
    action = policy.get_action(topic)
    agent = policy.get_agent(agent_id)
    identity = (agent_id, policy.get_agent_class(agent_id), None if agent is None else agent.owner)
    values = {name: TextValue("text", (text,)) for name, text in zip(AGENT_FACTS, identity, strict=True)}
    place = find_place(action, session)
    for name in {compiled.condition.fact for compiled in conditions} - values.keys():
        if name in action.text_facts:
            values[name] = action.text_facts[name].extract(payload, place.cwd, place.home)
        else:
            text = None if looked_up is None else looked_up.values.get(name)
            values[name] = TextValue("text", tuple(normalize_entries("text", text, None, place.home)))
    return {compiled.name: compiled.evaluate(values[compiled.condition.fact]) for compiled in conditions}


def compute_window_share(fact: str, facts: Mapping[str, FactValue]) -> int | None:
    """Return what one intent adds to the time windows of a fact, in millionths; None when that is unknown."""
    if fact == COUNT:
        return MILLIONTHS
    value = facts.get(fact)
    if value is None or isinstance(value, bool) or (value.__class__ is float and not math.isfinite(value)):
        return None
    return to_millionths(value)


def compute_first_window_value(fact: str, facts: Mapping[str, FactValue]) -> float | None:
    """Return the value of a time window that contains only this intent; None if its share is unknown."""
    share = compute_window_share(fact, facts)
    if share is None:
        return None
    return 1.0 if fact == COUNT else max(0.0, float(min(facts[fact] or 0, OVERFLOW_VALUE)))


def compute_window_value(fact: str, facts: Mapping[str, FactValue], total: int) -> FactValue:
    """Return a window's value from its ``total`` in millionths, intent included; None if its share is unknown."""
    share = compute_window_share(fact, facts)
    if share is None:
        return None
    if total <= share:  # the window contains only this intent
        return compute_first_window_value(fact, facts)
    return from_millionths(total)


def inspect_payload(
    policy: CompiledPolicy,
    topic: str,
    agent_id: str,
    payload: Any,
    session: Session = NO_SESSION,
    has_mark: HasMark = lambda _: False,
    *,
    looked_up: LookedUp | None = None,
    message: str = "",
    tenant: str | None = None,
) -> Findings:
    """Find everything in a payload that rules can depend on.

    The user's request in ``session`` is trusted if the action has any `request_from`. The gate therefore filters the
    session with `accept_session` first. ``has_mark`` knows the files that the conversation has written; by default
    none. ``looked_up`` is None until the lookup and the scanners have been asked. ``message`` is an incoming message
    that is not trusted, and ``tenant`` is as in output review.
    """
    action = policy.get_action(topic)
    facts = extract_declared_facts(action, payload, looked_up)
    facts |= evaluate_conditions(policy, topic, agent_id, payload, session, looked_up)
    tags = {*find_phrase_tags(payload, policy.output_policy)} if action.phrases else set()
    tags |= _find_message_tags(policy, topic, [session.request, message], looked_up)
    outbound: tuple[TextFinding, ...] = ()
    if action.outbound:
        answers = looked_up or LookedUp()
        known = (*policy.contacts, *answers.recipient)
        outbound = review_outbound(
            payload, action.outbound, topic, policy.output_policy, tenant=tenant, known=known, scanned=answers.findings
        )
    effects: tuple[Effect, ...] = ()
    if action.reads_arguments:
        targets = KnownTargets(policy.get_target_list(action), session.request if action.request_from else "")
        effects = read_arguments(action, payload, policy.knowledge, find_place(action, session), targets)
        effects = apply_marks(effects, has_mark)
        tags.update(collect_tags(effects))
    return Findings(facts, tuple(sorted(tags)), action.find_schema_violation(payload), effects, outbound)


def _find_message_tags(policy: CompiledPolicy, topic: str, texts: list[str], looked_up: LookedUp | None) -> set[str]:
    """Return the tags for the phrases in the incoming message.

    If the message was shortened, or if its lookup has failed, any phrase may be in it.
    """
    if not (tested := policy.list_message_tags(topic)) or any(text.startswith(SHORTENED) for text in texts):
        return tested
    lookup = policy.get_action(topic).lookup
    if looked_up is not None and lookup is not None and lookup.kinds.get(MESSAGE) == "text":
        if not isinstance(text := looked_up.values.get(MESSAGE), str):
            return tested
        texts = [*texts, text]
    return tested & {MESSAGE_TAG + name for name in find_phrase_tags(texts, policy.output_policy)}


def assemble_subject(
    policy: CompiledPolicy,
    findings: Findings,
    *,
    topic: str,
    agent_id: str,
    risk_tags: list[str] | tuple[str, ...],
    confidence: float | None,
    level: int | None = None,
    computed: Mapping[str, FactValue] | None = None,
    overrides: Mapping[str, FactValue] | None = None,
) -> Subject:
    """Build the subject of an intent from the ``findings`` in its payload.

    ``computed`` are the facts from the log. A fact that ``computed`` lacks has its value for a first intent, and a time
    window then contains only this intent. ``overrides`` replaces any fact, and declares it if necessary. ``level`` is
    by default the agent's initial level.
    """
    agent_class = policy.get_agent_class(agent_id)
    facts: dict[str, FactValue] = {
        **dict.fromkeys(policy.between),  # time-of-day facts are unknown until a time is supplied
        **COMPUTED_FACTS,
        **findings.facts,
    }
    if policy.has_confidence(agent_class):
        facts[CONFIDENCE] = confidence
    facts.update(computed or {})
    facts.update(overrides or {})
    for window in policy.windows:
        if window.name not in facts and (window.fact == COUNT or window.fact in facts):
            facts[window.name] = compute_first_window_value(window.fact, facts)
    initial_level = policy.get_initial_level(agent_id, policy.get_domain(topic))
    return Subject(
        topic=topic,
        risk_tags=merge_tags(policy.get_action(topic), (*risk_tags, *findings.tags)),
        agent_id=agent_id,
        agent_class=agent_class,
        facts=facts,
        level=level if level is not None else initial_level or 0,
        fault=findings.schema_violation,
        effects=findings.effects,
        claimed_tags=find_claimed_tags(policy.get_action(topic), agent_id, risk_tags, findings.tags),
        finding_classes=list_classes(findings.outbound),
    )


def list_classes(findings: Iterable[TextFinding]) -> tuple[str, ...]:
    """Return the classes of these findings, sorted."""
    return tuple(sorted({finding.kind for finding in findings}))


def build_subject(
    policy: CompiledPolicy,
    *,
    topic: str,
    agent_id: str,
    risk_tags: list[str] | tuple[str, ...],
    payload: Any,
    confidence: float | None,
    level: int | None = None,
    computed: Mapping[str, FactValue] | None = None,
    overrides: Mapping[str, FactValue] | None = None,
    session: Session = NO_SESSION,
) -> Subject:
    """Call `inspect_payload` and `assemble_subject` in one go, for a call outside the gate that has no history."""
    findings = inspect_payload(policy, topic, agent_id, payload, session)
    return assemble_subject(
        policy,
        findings,
        topic=topic,
        agent_id=agent_id,
        risk_tags=risk_tags,
        confidence=confidence,
        level=level,
        computed=computed,
        overrides=overrides,
    )


def inspect_file(
    policy: CompiledPolicy, intent: IntentDocument, overrides: Mapping[str, FactValue], tenant: str | None = None
) -> Findings:
    """Call `inspect_payload` for an intent from a file.

    The lookup's answer is the intent's `lookup`, with the looked-up facts among ``overrides``. Without either, the
    lookup has failed. Scanners find nothing.
    """
    session = Session(**intent.session.model_dump() | {"more_folders": tuple(intent.session.more_folders)})
    looked_up = None
    if (terms := policy.get_action(intent.topic).lookup) is not None:
        answer = {**(intent.lookup or {}), **{name: overrides[name] for name in terms.kinds if name in overrides}}
        has_failed = intent.lookup is None and not answer
        looked_up = LookedUp(answer, has_failed, list_recipient_values(answer.get("recipient")))
    return inspect_payload(
        policy, intent.topic, intent.agent_id, intent.payload, session, looked_up=looked_up, tenant=tenant
    )


def build_subject_from_file(
    policy: CompiledPolicy,
    intent: IntentDocument,
    overrides: Mapping[str, FactValue],
    *,
    level: int | None = None,
    computed: Mapping[str, FactValue] | None = None,
    tenant: str | None = None,
) -> Subject:
    """Return the subject of an intent from a file; the arguments are those of `assemble_subject` and `inspect_file`."""
    return assemble_subject(
        policy,
        inspect_file(policy, intent, overrides, tenant),
        topic=intent.topic,
        agent_id=intent.agent_id,
        risk_tags=intent.risk_tags,
        confidence=intent.confidence,
        level=level,
        computed=computed,
        overrides=overrides,
    )
