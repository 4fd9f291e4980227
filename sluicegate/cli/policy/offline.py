"""The commands `sluicegate policy check`, `explain` and `schema`, which need only files and no Kafka.

    sluicegate policy check my-policies               # find errors, and run the test cases
    sluicegate policy explain --intent intent.json    # the decision on an intent, rule by rule
    sluicegate policy explain --output output.json    # what output review would release

With ``--json`` stdout holds exactly one object, whatever happens; everything else goes to stderr. Exit code 0: done,
whatever the decision. 1: there are faults, or a case fails. 2: the input is unusable.
"""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Option

from sluicegate.admin.policy_folder import format_folder_argument, is_built_in
from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import JsonOption, PathsArgument, PoliciesOption
from sluicegate.cli.output import Output, to_json
from sluicegate.cli.policy.explanation import print_case, print_explanation
from sluicegate.cli.policy.loading import (
    are_workflows,
    check_workflows,
    errors_as_json,
    format_paths,
    load_policy,
    print_fault,
    read_policy_files,
    read_text_file,
    resolve_paths,
    try_load_bundle,
)
from sluicegate.files.faults import reject_ineffective_keys
from sluicegate.schemas.errors import BadInput, BadPayload
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.files.faults import Fault
    from sluicegate.policies.documents.output import AudienceKind
    from sluicegate.policies.output.review import Review
    from sluicegate.policies.snapshot.load import Bundle

CASES_FOLDER: Final = "cases"
FILE_BYTES_MAX: Final = 64 * 1024 * 1024 + 1
"""No policy allows a larger output."""
TopicOption = Annotated[str, Option("--topic", help="With --output: the topic of the job that produced the output.")]
AudienceOption = Annotated[
    str,
    Option(
        "--audience",
        help="With --output: who reads the output (customer, internal or agent). Default: the action's `audience`.",
    ),
]
CustomerOption = Annotated[
    str, Option("--customer", metavar="ID", help="With --output: the job's customer, for the action's `customer_keys`.")
]


def check(
    paths: PathsArgument = None,
    against: Annotated[
        Path | None, Option(metavar="OLD", help="Also describe what has changed since this older policy.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Check policies or workflows for errors, and run their test cases. This needs no Kafka.

    Test cases are read from the subfolder `cases`. The exit code is 1 if there is an error or a case fails.

    Example:
        sluicegate policy check my-policies --against old-policies
    """
    from sluicegate.policies.snapshot.layer_warnings import find_layer_warnings
    from sluicegate.policies.snapshot.lookup_warnings import find_lookup_warnings
    from sluicegate.policies.snapshot.size import find_size_faults
    from sluicegate.policies.snapshot.workflow_warnings import find_workflow_warnings

    out, policy_paths = Output(as_json), resolve_paths(paths)
    with errors_as_json(out):
        if against is None and are_workflows(policy_paths):
            check_workflows(policy_paths, as_json)
            return
        bundle, faults = try_load_bundle(policy_paths)
        if bundle is not None:
            faults = (*faults, *find_size_faults(bundle, adds_keys=True))
            texts = read_policy_files(policy_paths)
            for find_warnings in (find_layer_warnings, find_lookup_warnings, find_workflow_warnings):
                faults = (*faults, *find_warnings(bundle, texts))
        cases, case_faults = ([], ()) if bundle is None else run_case_files(policy_paths, bundle)
        faults = reject_ineffective_keys((*faults, *case_faults))
        changes = {} if bundle is None or against is None else _compare_policies(out, against, bundle)
    for fault in faults:
        print_fault(out, fault)
    failed = [case for case in cases if not case["ok"]]
    is_valid = not any(fault.severity == "error" for fault in faults)
    snapshot = None if bundle is None else bundle.snapshot_name
    out.print_json({"ok": is_valid and not failed, "faults": faults, "snapshot": snapshot, "cases": cases, **changes})
    if changes:
        for line in changes["differences"] or ["nothing changes"]:
            out.say(escape_line(line, 2_000))
    for case in failed:
        print_case(out, case)
    if bundle is None or not is_valid or failed:
        problems = []
        if faults:
            problems.append(format_count(len(faults), "problem"))
        if failed:
            problems.append(format_count(len(failed), "failed case"))
        out.say(f"{' and '.join(problems)} in {format_paths(policy_paths)}")
        raise typer.Exit(output.NEGATIVE)
    layers = ", ".join(bundle.layers) or "no rules"
    passed = f", {format_count(len(cases), 'case')} passed" if cases else ""
    out.say(f"ok: {bundle.snapshot_name}, {format_count(len(bundle.documents), 'document')}, layers {layers}{passed}")
    if not paths and is_built_in(policy_paths[0]):
        out.note("these are built-in policies; to check your own, name their folder")
    elif len(policy_paths) == 1 and out.on_terminal:
        out.suggest(f"sluicegate policy publish{format_folder_argument(load_settings(offline=True), policy_paths[0])}")


def _compare_policies(out: Output, before: Path, bundle: Bundle) -> dict[str, Any]:
    from sluicegate.policies.changes.difference import diff_bundles

    old, _ = load_policy(out, [before])
    return {"before": old.snapshot_name, "differences": diff_bundles(old, bundle)}


def run_case_files(paths: Sequence[Path], bundle: Bundle) -> tuple[list[dict[str, Any]], tuple[Fault, ...]]:
    """Run the test cases beside the policies. Return their results, or the faults in the case files."""
    from sluicegate.policies.authoring.cases import read_cases, run_case
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.compile import compile_bundle
    from sluicegate.policies.snapshot.load import read_folder

    policy, results = compile_bundle(bundle), []
    folders = [path / CASES_FOLDER for path in paths if (path / CASES_FOLDER).is_dir()]
    try:
        cases = [case for folder in folders for case in read_cases(read_folder(folder))]
    except PolicyFaults as error:
        return [], error.faults
    for case in cases:
        began_ns = time.perf_counter_ns()
        reason = run_case(bundle, policy, case)
        duration_ms = round((time.perf_counter_ns() - began_ns) / 1e6, 3)
        fields = {"file": case.file, "name": case.name, "ok": reason is None, "reason": reason}
        results.append({**fields, "duration_ms": duration_ms})
    return results, ()


def explain(
    policies: PoliciesOption = None,
    intent: Annotated[
        Path | None, Option(metavar="FILE", help="Explain the decision about the intent in this YAML or JSON file.")
    ] = None,
    facts: Annotated[
        Path | None, Option(metavar="FILE", help="With --intent: a file that maps fact names to values.")
    ] = None,
    level: Annotated[
        int | None, Option(min=0, help="With --intent: assume that the agent has this autonomy level.")
    ] = None,
    returned: Annotated[
        Path | None, Option("--output", metavar="FILE", help="Explain the review of the output in this file.")
    ] = None,
    topic: TopicOption = "",
    audience: AudienceOption = "",
    customer: CustomerOption = "",
    as_json: JsonOption = False,
) -> None:
    """Explain what a policy decides about an intent or a worker's output. This needs no Kafka.

    An output is reviewed with the policy's `output-policy.yaml`, or with the built-in output policy if there is no such
    file. With --topic, the audience and the other settings of that topic's action apply. An output that is not JSON or
    cannot be scanned is held (QUARANTINE).

    With --output and --json, the result has the fields `job_id` (always null), `output_safety_decision`,
    `original_fields_redacted`, `redaction_details`, `policy_snapshot` and `document` (null for a held output). In
    observe mode, `observed` has the same fields for the review that is only recorded.

    The exit code is 1 if the output would be held. For an intent, it is 0 whatever the decision is.

    Example:
        sluicegate policy explain --policies my-policies --intent refund.yaml
    """
    if (intent is None) == (returned is None):
        raise BadInput("give either --intent FILE or --output FILE")
    if returned is not None:
        _explain_output(returned, policies, topic, audience, customer, as_json)
    if intent is None:
        return
    out = Output(as_json)
    with errors_as_json(out):
        bundle, policy = load_policy(out, policies)
        from sluicegate.policies.authoring import explain as explaining
        from sluicegate.policies.rules.intents import read_facts, read_intent

        intent_document = read_intent(str(intent), read_text_file(intent))
        given_facts = {} if facts is None else read_facts(str(facts), read_text_file(facts))
        # The gate would hold such a job, but here an undefined level is most likely a typing error.
        if level is not None and policy.levels is not None and level not in policy.levels:
            defined = ", ".join(map(str, policy.levels)) or "none"
            raise BadInput(f"there is no level `{level}`; the policies define {defined}")
        settings = load_settings(offline=True)
        explanation = explaining.explain(
            bundle,
            policy,
            intent_document,
            given_facts,
            level,
            timeout_sec=settings.request_timeout_sec,
            tenant=settings.tenant,
        )
        notes = explaining.collect_notes(bundle, policy, intent_document, given_facts, level)
    for note in notes:
        out.note(f"note: {escape_line(note)}")
    out.print_json(explanation)
    print_explanation(out, intent_document, explanation)


def _explain_output(
    file: Path, policies: list[Path] | None, topic: str, audience: str, customer: str, as_json: bool
) -> None:
    """Print what output review would release of the output in a file."""
    out = Output(as_json)
    with errors_as_json(out):
        audience_name = _parse_audience(audience) if audience else None
        content = _read_output_file(file)
        settings = load_settings(offline=True)
        bundle, policy = load_policy(out, policies)
        from sluicegate.policies.authoring.explain_output import explain_output

        result, notes = explain_output(
            policy, content, topic, settings.tenant, audience=audience_name, customer=customer or None
        )
    for note in notes:
        out.note(f"note: {escape_line(note)}")
    out.print_json(_review_to_dict(result, bundle.snapshot_name))
    _print_review(out, result, bundle.snapshot_name)
    if result.decision == "QUARANTINE":
        raise typer.Exit(output.NEGATIVE)


def _parse_audience(text: str) -> AudienceKind:
    from sluicegate.files.faults import suggest
    from sluicegate.policies.documents.output import AUDIENCES

    for audience in AUDIENCES:
        if audience == text:
            return audience
    raise BadInput(f"`{text}` is not an audience; {suggest(text, AUDIENCES)}")


def _read_output_file(file: Path) -> bytes:
    try:
        with file.open("rb") as opened:
            return opened.read(FILE_BYTES_MAX)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"cannot read `{file}`: {reason}; give the file with the output") from None


def _review_to_dict(result: Review, snapshot: str) -> dict[str, Any]:
    observed = {} if result.observed is None else {"observed": _review_to_dict(result.observed, snapshot)}
    return {
        "job_id": None,
        "output_safety_decision": result.decision,
        "original_fields_redacted": len(result.details),
        "redaction_details": result.details,
        "policy_snapshot": snapshot,
        "document": None if result.document is None else _parse_document(result.document),
        **observed,
    }


def _parse_document(content: bytes) -> Any:
    from sluicegate.schemas.payload import parse_strict

    try:
        return parse_strict(content)
    except BadPayload:  # only observe mode releases a file that is not JSON
        return content.decode(errors="replace")


def _print_review(out: Output, result: Review, snapshot: str) -> None:
    if out.as_json:
        return
    reason = f": {escape_line(result.reason)}" if result.reason else ""
    out.say(f"{result.decision} by `{result.rule}` of {snapshot}{reason}")
    if result.observed is not None:
        observed_reason = f": {escape_line(result.observed.reason)}" if result.observed.reason else ""
        out.say(f"  only observed: {result.observed.decision}{observed_reason}")
    if details := (result.observed or result).details:
        rows = [(detail.field, detail.reason, detail.action) for detail in details]
        out.print_table(("field", "reason", "action"), rows)
    if result.document is not None:
        out.say(to_json(_review_to_dict(result, snapshot)["document"]))


def schema(*, as_json: JsonOption = False) -> None:
    """Print the JSON Schema of policy files, so that an editor can complete and check them.

    Save the schema outside the policy folder, and begin each policy file with `# yaml-language-server: $schema=PATH`.
    """
    from sluicegate.files.descriptions import collect_descriptions
    from sluicegate.policies.authoring.editor_schema import KINDS, build_editor_schema

    typer.echo(json.dumps(build_editor_schema(collect_descriptions(*KINDS)), indent=None if as_json else 1))
