"""The commands that need only policies and files: check, explain, and older spellings of their parts.

With ``--json`` stdout holds exactly one object, whatever happens; everything else goes to stderr. Exit code 0: done,
whatever the decision. 1: there are faults, or a case fails. 2: the input is unusable.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Argument, Option

from sluicegate.admin.policy_folder import folder_argument, is_built_in
from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import JsonOption, PlacesArgument, PoliciesOption
from sluicegate.cli.output import Output, json_text
from sluicegate.cli.policy.explanation import say_case, say_explanation
from sluicegate.cli.policy.loading import (
    are_workflows,
    check_workflows,
    named,
    places_of,
    print_fault,
    read_places,
    ready_bundle,
    text_of,
    tried_bundle,
    whole_answer,
)
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import counted

if TYPE_CHECKING:
    from sluicegate.policies.documents.output import AudienceWord
    from sluicegate.policies.output.review import Review
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.schemas.files.faults import Fault

CASES_FOLDER: Final = "cases"
FILE_BYTES_MAX: Final = 64 * 1024 * 1024 + 1
"""No policy allows a larger output."""
TopicOption = Annotated[str, Option("--topic", help="With --output: the job's topic.")]
AudienceOption = Annotated[str, Option("--audience", help="With --output: customer, internal or agent.")]


def check(
    paths: PlacesArgument = None,
    against: Annotated[Path | None, Option(metavar="OLD", help="Also print what changes from these policies.")] = None,
    workers: Annotated[
        Path | None, Option(metavar="FILE", help="Also report limits that none of these workers enforces.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Check policies or workflows, and run the cases beside them. Needs no Kafka.

    Cases are read from the folder `cases`. Exit code 1: there is an error, or a case fails.
    """
    out, places = Output(as_json), places_of(paths)
    with whole_answer(out):
        if against is None and workers is None and are_workflows(places):
            check_workflows(places, as_json)
            return
        bundle, faults = tried_bundle(places)
        if workers is not None:
            faults = tuple(sorted((*faults, *_worker_faults(workers, places, bundle))))
        cases, case_faults = ([], ()) if bundle is None else _tried_cases(places, bundle)
        faults = (*faults, *case_faults)
        changes = {} if bundle is None or against is None else _changes(out, against, bundle)
    for fault in faults:
        print_fault(out, fault)
    failed = [case for case in cases if not case["ok"]]
    sound = not any(fault.severity == "error" for fault in faults)
    snapshot = None if bundle is None else bundle.snapshot_name
    out.result({"ok": sound and not failed, "faults": faults, "snapshot": snapshot, "cases": cases, **changes})
    for line in changes.get("differences") or ["nothing changes"] * bool(changes):
        out.say(escape_line(line, 2_000))
    for case in failed:
        say_case(out, case)
    if bundle is None or not sound or failed:
        wrong = [counted(len(faults), "fault")] * bool(faults) + [counted(len(failed), "failed case")] * bool(failed)
        out.say(f"{' and '.join(wrong)} in {named(places)}")
        raise typer.Exit(output.NEGATIVE)
    layers = ", ".join(bundle.layers) or "no rules"
    passed = f", {counted(len(cases), 'case')} passed" if cases else ""
    out.say(f"ok: {bundle.snapshot_name}, {counted(len(bundle.documents), 'document')}, layers {layers}{passed}")
    if not paths and is_built_in(places[0]):
        out.note("these are built-in policies; to check your own, name their folder")
    elif len(places) == 1 and out.on_terminal:
        out.next(f"sluicegate policy publish{folder_argument(settings(offline=True), places[0])}")


def _worker_faults(file: Path, places: Sequence[Path], bundle: Bundle | None) -> tuple[Fault, ...]:
    """What is wrong with the list of workers, or else the limits that none can enforce. Raises BadInput."""
    from sluicegate.clients.proxy.allowlist import allowlist_problem
    from sluicegate.policies.authoring.workers import check_workers, read_workers
    from sluicegate.policies.parsing.faults import PolicyFaults

    try:
        manifests = read_workers(str(file), text_of(file))
    except PolicyFaults as refused:
        return refused.faults
    return () if bundle is None else check_workers(read_places(places), bundle, manifests, allowlist_problem)


def _changes(out: Output, before: Path, bundle: Bundle) -> dict[str, Any]:
    from sluicegate.policies.changes.difference import difference

    old, _ = ready_bundle(out, [before])
    return {"before": old.snapshot_name, "differences": difference(old, bundle)}


def _tried_cases(places: Sequence[Path], bundle: Bundle) -> tuple[list[dict[str, Any]], tuple[Fault, ...]]:
    """What each case beside the policies came to, or the faults in the files of cases."""
    from sluicegate.policies.authoring.cases import read_cases, run_case
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.compile import compile_bundle
    from sluicegate.policies.snapshot.load import read_folder

    policy, answers = compile_bundle(bundle), []
    folders = [place / CASES_FOLDER for place in places if (place / CASES_FOLDER).is_dir()]
    try:
        cases = [case for folder in folders for case in read_cases(read_folder(folder))]
    except PolicyFaults as refused:
        return [], refused.faults
    for case in cases:
        began_ns = time.perf_counter_ns()
        reason = run_case(bundle, policy, case)
        duration_ms = round((time.perf_counter_ns() - began_ns) / 1e6, 3)
        told = {"file": case.file, "name": case.name, "ok": reason is None, "reason": reason}
        answers.append({**told, "duration_ms": duration_ms})
    return answers, ()


def run_cases(
    folder: Annotated[Path, Argument(help="A folder of policies with a folder `cases`.")],
    as_json: JsonOption = False,
) -> None:
    """Print every case beside the policies; `sluicegate policy check` runs them, too. Exit code 1: one fails."""
    from sluicegate.policies.parsing.faults import PolicyFaults

    out = Output(as_json)
    with whole_answer(out):
        if not (folder / CASES_FOLDER).is_dir():
            raise BadInput(f"no folder `{folder / CASES_FOLDER}`; put cases there, in files of YAML")
        bundle, _ = ready_bundle(out, [folder])
        answers, faults = _tried_cases([folder], bundle)
        if faults:
            raise PolicyFaults(faults)
    for answer in answers:
        say_case(out, answer)
    failed = sum(not answer["ok"] for answer in answers)
    counts = {"ok": not failed, "passed": len(answers) - failed, "failed": failed}
    out.result({**counts, "policy_snapshot": bundle.snapshot_name, "cases": answers})
    took_ms = sum(answer["duration_ms"] for answer in answers)
    out.say(f"{counts['passed']} passed, {failed} failed in {took_ms:.1f} ms, by {bundle.snapshot_name}")
    if failed:
        raise typer.Exit(output.NEGATIVE)


def explain(
    policies: PoliciesOption = None,
    intent: Annotated[Path | None, Option(metavar="FILE", help="Explain the decision on this intent.")] = None,
    facts: Annotated[Path | None, Option(metavar="FILE", help="With --intent: facts by name.")] = None,
    level: Annotated[int | None, Option(min=0, help="With --intent: another autonomy level of the agent.")] = None,
    returned: Annotated[
        Path | None, Option("--output", metavar="FILE", help="Explain the review of this output.")
    ] = None,
    topic: TopicOption = "",
    audience: AudienceOption = "customer",
    as_json: JsonOption = False,
) -> None:
    """Explain what the policies decide on an intent, or on a worker's output. Needs no Kafka.

    Exit code 0: done, whatever the decision; 1: the output would be held.
    """
    if (intent is None) == (returned is None):
        raise BadInput("give either --intent FILE or --output FILE")
    if returned is not None:
        review(returned, policies, topic, audience, as_json)
    if intent is None:
        return
    out = Output(as_json)
    with whole_answer(out):
        bundle, policy = ready_bundle(out, policies)
        from sluicegate.policies.authoring import explain as explaining
        from sluicegate.policies.rules.intents import read_facts, read_intent

        asked = read_intent(str(intent), text_of(intent))
        given = {} if facts is None else read_facts(str(facts), text_of(facts))
        if level is not None and policy.levels is not None and level not in policy.levels:
            there = ", ".join(map(str, policy.levels)) or "none"
            raise BadInput(f"there is no level `{level}`; the policies define {there}")
        timeout_sec = settings(offline=True).request_timeout_sec
        said = explaining.explain(bundle, policy, asked, given, level, timeout_sec=timeout_sec)
        notes = explaining.notes_on(bundle, policy, asked, given, level)
    for note in notes:
        out.note(f"note: {escape_line(note)}")
    out.result(said)
    say_explanation(out, asked, said)


def review(
    file: Annotated[Path, Argument(metavar="FILE", help="The output: JSON as a worker returns it.")],
    policies: PoliciesOption = None,
    topic: TopicOption = "",
    audience: AudienceOption = "customer",
    as_json: JsonOption = False,
) -> None:
    """Explain what may leave of an output: the same as `sluicegate policy explain --output FILE`.

    The rules are those of `output-policy.yaml` among the policies, or else the shipped ones. An output that is not JSON
    or cannot be scanned is QUARANTINE. Exit code 0: ALLOW or REDACT. 1: QUARANTINE. With --json: `job_id` (null),
    `output_safety_decision`, `original_fields_redacted`, `redaction_details`, `policy_snapshot`, and `document`, which
    is null for QUARANTINE.
    """
    out = Output(as_json)
    with whole_answer(out):
        readers = _audience(audience)
        content = _content(file)
        found = settings(offline=True)
        bundle, policy = ready_bundle(out, policies)
        from sluicegate.policies.output import review as reviewing

        said = reviewing.review(
            content, topic=topic, audience=readers, tenant=found.tenant, policy=policy.output_policy
        )
    out.result(_answer(said, bundle.snapshot_name))
    _say(out, said, bundle.snapshot_name)
    if said.decision == "QUARANTINE":
        raise typer.Exit(output.NEGATIVE)


def _audience(given: str) -> AudienceWord:
    from sluicegate.policies.documents.output import AUDIENCES
    from sluicegate.schemas.files.faults import suggest

    for known in AUDIENCES:
        if known == given:
            return known
    raise BadInput(f"`{given}` is not an audience; {suggest(given, AUDIENCES)}")


def _content(file: Path) -> bytes:
    try:
        with file.open("rb") as opened:
            return opened.read(FILE_BYTES_MAX)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"cannot read `{file}`: {reason}; give the file with the output") from None


def _answer(said: Review, snapshot: str) -> dict[str, Any]:
    from sluicegate.schemas.payload import parse_strict

    return {
        "job_id": None,
        "output_safety_decision": said.decision,
        "original_fields_redacted": len(said.details),
        "redaction_details": said.details,
        "policy_snapshot": snapshot,
        "document": None if said.document is None else parse_strict(said.document),
    }


def _say(out: Output, said: Review, snapshot: str) -> None:
    if out.as_json:
        return
    reason = f": {escape_line(said.reason)}" if said.reason else ""
    out.say(f"{said.decision} by `{said.rule}` of {snapshot}{reason}")
    if said.details:
        rows = [(detail.field, detail.reason, detail.action) for detail in said.details]
        out.table(("field", "reason", "action"), rows)
    if said.document is not None:
        out.say(json_text(_answer(said, snapshot)["document"]))


def draw(
    jobs: Annotated[Path, Argument(metavar="JOBS", help="Finished jobs, one JSON object a line.")],
    key: Annotated[str, Option(help="The epoch's key in hex.", show_default=False)],
    policies: PoliciesOption = None,
    as_json: JsonOption = False,
) -> None:
    """Show for each job how likely it is to be sampled, and whether it is."""
    from sluicegate.policies.snapshot.subject import finished_subject
    from sluicegate.policies.trust.histories import read_jobs
    from sluicegate.policies.trust.sampling import drawn

    out = Output(as_json)
    secret = _hex(key)
    _, policy = ready_bundle(out, policies)
    terms = policy.audit
    if terms is None:
        raise BadInput("the policies have no `audit`; give a document with it with --policies")
    rows = []
    for job, facts in read_jobs(str(jobs), text_of(jobs)):
        subject = finished_subject(policy, job, facts)
        found = terms.inclusion(job.topic, frozenset(subject.risk_tags), subject.facts)
        taken = drawn(secret, job.agent_id, job.job_id, found.probability)
        queue = terms.queue(policy.action(job.topic).category) if taken else None
        said = {"job_id": job.job_id, "stratum": found.stratum, "probability": float(found.probability)}
        out.result({**said, "mandatory": found.mandatory, "drawn": taken, "queue": queue})
        words = ("mandatory" if found.mandatory else str(found.probability), "drawn" if taken else "not drawn")
        rows.append((escape_line(job.job_id), found.stratum, *words, queue))
    out.table(("job", "stratum", "probability", "drawn", "queue"), rows, "no jobs")


def _hex(text: str) -> bytes:
    try:
        found = bytes.fromhex(text)
    except ValueError:
        found = b""
    if not found:
        raise BadInput("--key is not in hex; give the epoch's key as hex digits")
    return found


def score(
    events: Annotated[Path, Argument(metavar="EVENTS", help="A history, one JSON object a line.")],
    policies: PoliciesOption = None,
    as_json: JsonOption = False,
) -> None:
    """Show every change of level that a history of events causes, in order."""
    from sluicegate.policies.trust.histories import read_events, scored

    out = Output(as_json)
    _, policy = ready_bundle(out, policies)
    if policy.autonomy is None:
        raise BadInput("the policies have no `autonomy_levels`; give a document with them with --policies")
    rows = []
    for event, change in scored(policy.autonomy, read_events(str(events), text_of(events))):
        said = {"at": event.at, "agent_id": event.agent_id, "level": change.level, "change": change.change}
        out.result({**said, "reason": change.reason})
        rows.append((event.at, escape_line(event.agent_id), change.level, change.change, change.reason))
    out.table(("at", "agent", "level", "change", "reason"), rows, "no level changes")
