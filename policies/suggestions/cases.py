"""Write the test cases that come with a suggestion. Pure.

The first case is a call that the suggestion decides differently. A looser suggestion also gets a similar call that must
still wait. For example, raising a threshold to 200 USD gives a case with a past amount that now runs, and a case with
201 USD.

Policy files are kept and shared, and cannot be erased like a job. A case therefore keeps as little text of the real
payload as possible. Other texts are replaced with `x`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

from sluicegate.policies.parsing.json_paths import format_json_path
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.subject import build_subject_from_file
from sluicegate.policies.suggestions.candidates import Candidate
from sluicegate.policies.suggestions.history import PastJob

TRIED_MAX: Final = 20
CASE_CHARS_MAX: Final = 1_000
WORKSPACE: Final = "/home/dev/shop"
_OTHER_TEXT: Final = "x"
_HARMLESS_COMMAND: Final = "git status"
_HARMFUL_COMMAND: Final = "git reset --hard"


def build_cases(
    before: CompiledPolicy, after: CompiledPolicy, candidate: Candidate, changed: Iterable[PastJob]
) -> list[dict[str, Any]]:
    """Return cases in the format of a cases file; empty if no job shows the change once its texts are replaced."""
    for job in [*changed][:TRIED_MAX]:
        for payload in _iter_payloads(before, job, candidate):
            case = _build_case(before, job, payload, candidate)
            if len(json.dumps(case)) > CASE_CHARS_MAX or after.has_secret(case):
                continue
            expected = _decide(after, case)
            if expected == _decide(before, case):
                continue
            cases = [{"name": f"{candidate.kind}: {candidate.subject}", **case, "expect": expected}]
            neighbour = None if candidate.is_stricter else _build_neighbour(case, candidate)
            if neighbour is not None and "REQUIRE_APPROVAL" in (waits := _decide(after, neighbour)).values():
                cases.append({"name": f"not beyond {candidate.subject}", **neighbour, "expect": waits})
            return cases
    return []


def _iter_payloads(policy: CompiledPolicy, job: PastJob, candidate: Candidate) -> Iterator[Any]:
    """Yield reduced versions of a job's payload, beginning with the version that reveals the least."""
    action = policy.get_action(job.subject.topic)
    named = {effect.argument: effect.scope for effect in job.serious_effects if effect.scope}
    if candidate.kind in ("target", "program", "command"):
        yield _reduce(job.payload, (), {}, named)
    if candidate.kind == "wrapper":
        arguments = (effect.argument for effect in job.serious_effects)
        yield _reduce(job.payload, (), {}, dict.fromkeys(arguments, f"{candidate.subject} {_HARMLESS_COMMAND}"))
    paths = [
        *(steps for steps, entry in action.targets if not entry.is_searched),
        *(steps for steps, _ in action.effects),
    ]
    paths += [fact.steps for fact in action.text_facts.values()]
    kept = {steps[0] for steps in paths if steps}
    yield _reduce(job.payload, (), kept, named)
    yield _reduce(job.payload, (), kept, {})


def _reduce(value: Any, path: tuple[Any, ...], kept: Iterable[object], replaced: dict[str, str]) -> Any:
    """Return a copy of a payload with most texts replaced.

    A text whose path is in ``replaced`` gets the text given there. A text under a top-level key in ``kept`` stays as it
    is. All other texts become `_OTHER_TEXT`.
    """
    if isinstance(value, dict):
        return {key: _reduce(inner, (*path, key), kept, replaced) for key, inner in value.items()}
    if isinstance(value, list):
        return [_reduce(inner, (*path, index), kept, replaced) for index, inner in enumerate(value)]
    if not isinstance(value, str):
        return value
    return replaced.get(format_json_path(path), value if path and path[0] in kept else _OTHER_TEXT)


def _build_case(policy: CompiledPolicy, job: PastJob, payload: Any, candidate: Candidate) -> dict[str, Any]:
    intent = {"agent_id": job.subject.agent_id, "topic": job.subject.topic, "payload": payload}
    if job.claimed_tags:
        intent["risk_tags"] = [*job.claimed_tags]
    if (terms := policy.get_action(job.subject.topic).lookup) is not None:
        facts = job.subject.facts
        intent["lookup"] = {name: _OTHER_TEXT if kind == "text" else facts[name] for name, kind in terms.kinds.items()}
    session = {"workspace": WORKSPACE} if job.session.workspace else {}
    if candidate.kind in ("threshold", "lower_threshold", "ask") and job.session.request:
        # A target that the user's request names counts as known. So the case's request repeats the payload's
        # remaining texts, but none of the user's other words.
        session["request"] = " ".join(value for value in _iter_texts(payload) if value != _OTHER_TEXT)
    case: dict[str, Any] = {"intent": intent | ({"session": session} if session else {})}
    if candidate.kind in ("threshold", "lower_threshold"):
        fact = str(candidate.edits[0].path[-1]).rpartition("_")[0]
        case["facts"] = {fact: job.subject.facts.get(fact)}
    return case


def _iter_texts(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _iter_texts(inner)


def _build_neighbour(case: dict[str, Any], candidate: Candidate) -> dict[str, Any] | None:
    """Return a case just beyond a looser change: a higher value, another option, or a target that begins alike."""
    if candidate.kind == "threshold":
        return case | {"facts": dict.fromkeys(case["facts"], candidate.edits[0].value + 1)}
    suffixes = {"program": " --another-option", "command": " --force --another-option"}
    texts = candidate.subject, candidate.subject + suffixes.get(candidate.kind, "x")
    if candidate.kind == "wrapper":
        texts = _HARMLESS_COMMAND, _HARMFUL_COMMAND
    intent = json.dumps(case["intent"], ensure_ascii=False)
    # The replacement is made in the JSON text, so both texts are escaped as JSON, without the surrounding quotes.
    old_text, new_text = (json.dumps(text, ensure_ascii=False)[1:-1] for text in texts)
    changed = intent.replace(old_text, new_text)
    return None if changed == intent else case | {"intent": json.loads(changed)}


def _decide(policy: CompiledPolicy, case: dict[str, Any]) -> dict[str, str]:
    """Return the `expect` of a case. It is empty if the payload is no object, which a case cannot have."""
    if not isinstance(case["intent"]["payload"], dict):
        return {}
    intent = IntentDocument.model_validate({"job_id": "case", **case["intent"]})
    subject = build_subject_from_file(policy, intent, case.get("facts", {}))
    judgement = policy.judge(subject)
    observed = {} if judgement.observed is None else {"observed": judgement.observed.decision}
    return {"decision": judgement.decision, **observed}
