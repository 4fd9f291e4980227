"""Every key of a policy has an effect, or `policy check` rejects it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args

import pytest
from pydantic import BaseModel

from sluicegate.files.models import StrictModel
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.documents.models import KINDS_BY_KEYS, KINDS_BY_NAME, OutputResultDocument
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import _compile_shipped_output_policy, compile_bundle
from sluicegate.policies.snapshot.load import (
    Bundle,
    load_shipped_output_policy,
    parse_bundle,
    parse_documents,
    read_folder,
)
from sluicegate.policies.snapshot.semantics import POOLS_MAX
from tests.support.cli_runner import Cli
from tests.support.worlds.world import ARTICLE

ROOT = Path(__file__).parents[2]
SHIPPED = sorted(path.parent for path in (ROOT / "policies/bundles").glob("*/README.md"))
READ_LATER = [
    ("sluicegate/api/catalogue.py", "ActionEntry", "description"),
    ("processors/base/control.py", "AgentEntry", "key key_seeds owner version"),
    ("processors/base/control.py", "AgentKey", "kind public_key"),
    ("processors/base/control.py", "BreakGlass", "max_sec role"),
    ("processors/base/control.py", "SignOff", "people roles"),
    ("processors/base/control.py", "TicketSystemEntry", "people"),
    ("policies/snapshot/compile.py", "AgentEntry", "subjects"),
    ("policies/snapshot/compile.py", "ClassEntry", "confidence"),
    ("policies/snapshot/compile.py", "ReviewersDocument", "pages ticket_systems"),
    ("policies/snapshot/compile.py", "OidcEntry", "issuer"),
    ("policies/snapshot/compile.py", "WebHostEntry", "oidc"),
    ("policies/snapshot/load.py", "ListsDocument", "lists"),
    ("policies/snapshot/semantics.py", "ConstraintTypeEntry", "merge type"),
    ("policies/snapshot/reasons.py", "PermitDefaults", "ask_once budget_usd conversation_sec lasts_sec tags uses_max"),
    ("processors/gate/audits.py", "PermitDefaults", "audit_rate"),
    ("policies/snapshot/compile.py", "ProbesDocument", "probes"),
    ("policies/people/terms.py", "Probes", "results_shown_to"),
    ("processors/gate/probes.py", "Probes", "cases flaws rate"),
    (
        "policies/probes/flaws.py",
        "FlawWords",
        "shell_steps sql_steps folders tables programs verbs mail_hosts branches",
    ),
    (
        "policies/probes/flaws.py",
        "FlawWords",
        "package_suffixes environments environment_names amount_words prose_words",
    ),
    ("processors/gate/probes.py", "ProbeCase", "agent context output payload request topic why"),
    ("processors/desk/scores.py", "Probes", "catch_rate_min"),
    ("processors/desk/scores.py", "ModelEntry", "audit_rate catch_rate_min id probe_rate"),
    ("processors/base/control.py", "ModelEntry", "public_key"),
    ("sluicegate/model_reviewer/judge.py", "ModelEntry", "model timeout_sec"),
    ("sluicegate/model_reviewer/prompt.py", "ModelEntry", "instructions"),
    ("policies/people/terms.py", "AwayEntry", "begin deputy end"),
    ("policies/people/terms.py", "QueueEntry", "escalates_to members skills"),
    ("policies/people/terms.py", "ReviewerEntry", "public_key roles skills"),
    ("policies/people/terms.py", "OidcEntry", "valid_sec"),
    ("policies/people/terms.py", "WebHostEntry", "people"),
    ("policies/people/accounts.py", "GroupEntry", "queues roles skills"),
    ("policies/people/accounts.py", "OidcEntry", "groups"),
    ("policies/people/requests.py", "RouteEntry", "agents match queue"),
    ("policies/people/requests.py", "ThresholdEntry", "approve deny groups"),
    ("policies/rules/actions.py", "ScannerEntry", "name pool timeout_sec"),
    ("policies/rules/anomaly.py", "BaselineDocument", "baseline_format topics"),
    ("policies/rules/anomaly.py", "BaselineEntry", "n sketch"),
    ("policies/output/detectors.py", "DetectorEntry", "exclude_group_equal id keywords klass pattern validator"),
    ("policies/output/policy.py", "OutputBody", "detect limits quarantine quarantine_types remove"),
    ("policies/calls/arguments.py", "EffectEntry", "dialect kind optional"),
    ("policies/calls/arguments.py", "TargetEntry", "kind optional"),
    ("policies/calls/files.py", "FilePatterns", "data gate_settings not_secret protected rebuilt scratch secret"),
    ("policies/calls/files.py", "FilePatterns", "run_folder"),
    ("policies/calls/invocations.py", "ProgramEntry", "dev_tool"),
    ("policies/calls/word_effects.py", "ProgramEntry", "dialect"),
    ("policies/calls/checks.py", "ProgramEntry", "examples"),
    ("policies/calls/knowledge.py", "ProgramsDocument", "files risky_words variables"),
    ("policies/calls/knowledge.py", "VariablePatterns", "harmless reserved secret"),
    ("policies/parsing/hours.py", "Hours", "begin days end zone"),
    ("policies/trust/autonomy.py", "Evidence", "confidence error_rate_expected error_rate_ruled_out levels"),
    ("policies/trust/autonomy.py", "PromotionCriteria", "evidence min_successful_actions requires_human_sign_off"),
    ("policies/workflows/library.py", "WorkflowDocument", "agents"),
    ("policies/workflows/compile.py", "BranchEntry", "next when"),
    ("policies/workflows/compile.py", "WorkflowStep", "allow_direct allow_same_person route"),
    ("policies/workflows/compile.py", "RetryEntry", "attempts backoff_sec factor"),
    ("policies/workflows/compile.py", "WorkflowDocument", "name on_timeout steps timeout_sec"),
    (
        "policies/workflows/compile.py",
        "WorkflowStep",
        "approvals branches confidence constraints depends_on input next on_timeout output reason",
    ),
    (
        "policies/workflows/compile.py",
        "WorkflowStep",
        "retry risk_tags steps timeout_sec topic type undoes wait_for wait_sec workflow",
    ),
    ("processors/clickhouse/views.py", "InitialLevel", "reason signer"),
    ("processors/oversight/staff.py", "ReviewerEntry", "hours"),
    ("streams/control/web_commands.py", "WebHostEntry", "may_pause"),
    ("sluicegate/api/oidc_tokens.py", "TokenIssuerEntry", "audience issuer"),
    ("sluicegate/api/callers.py", "TokenIssuerEntry", "subject_claim"),
    ("sluicegate/web/access/provider.py", "OidcEntry", "client_id groups_claim scopes subject_claim"),
    ("sluicegate/web/access/accounts.py", "OidcEntry", "recheck_sec"),
    ("sluicegate/web/pages/agent_pages.py", "Level", "name"),
    ("sluicegate/web/site/permissions.py", "ReviewerEntry", "login_sha256 name slack_id"),
]
"""The keys that `use` does not read, with the file that acts on them and their model."""
ALWAYS_REJECTED = {"ReviewerEntry.email", "DetectorEntry.confidence"}


def iter_models(annotation: Any) -> Iterator[type[BaseModel]]:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
        for field in annotation.model_fields.values():
            yield from iter_models(field.annotation)
    for argument in get_args(annotation):
        yield from iter_models(argument)


def use(bundle: Bundle) -> None:
    """Do with a policy what the gate and output review do."""
    policy = compile_bundle(bundle)
    for topic in (topic for entry in bundle.actions.actions for topic in entry.topics):
        policy.review_output(b"{}", topic, "default")
        for agent_id in policy.agents:
            policy.judge(Subject(topic, (), agent_id, policy.get_agent_class(agent_id)))
            policy.get_initial_level(agent_id, "")
    read_shell("git push --force", policy.knowledge, make_place("/home/dev/shop"))


def test_every_key_is_read_by_code_that_acts_on_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Checks and diffs do not count: `pools` was once read only by them. A new key must be read, or be listed above."""
    bundles, read = [parse_bundle(read_folder(folder)) for folder in (*SHIPPED, ARTICLE)], set()

    def record(model: BaseModel, name: str) -> Any:
        read.add(f"{type(model).__name__}.{name}")
        return object.__getattribute__(model, name)

    # The shipped output policy is read once in a process, and an earlier test may have done that.
    load_shipped_output_policy.cache_clear()
    _compile_shipped_output_policy.cache_clear()
    with monkeypatch.context() as patched:
        patched.setattr(StrictModel, "__getattribute__", record)
        for bundle in bundles:
            use(bundle)
    for file, model_name, keys in READ_LATER:
        text = (ROOT / file).read_text()
        read |= {f"{model_name}.{key}" for key in keys.split() if re.search(rf"[.\"']{key}\b", text)}
    # The article has a recorded result among its files, which is data and no setting. `version` names the snapshot.
    kinds = {*KINDS_BY_NAME.values(), *(kind for _, kind in KINDS_BY_KEYS)} - {OutputResultDocument}
    models = {model for kind in kinds for model in iter_models(kind)}
    all_keys = {f"{model.__name__}.{name}" for model in models for name in model.model_fields}
    assert sorted(all_keys - read - ALWAYS_REJECTED - {f"{kind.__name__}.version" for kind in kinds}) == []


AGENT = "{ id: a, owner: o, version: '1', key: { kind: hmac }"
LEVELS = "autonomy_levels: { level_0: { name: new, rules: [{ match: { topics: ['*'] }, decision: allow }] } }\n"
DRIFT = "{ drift: { usual_error_rate: 0.01, feared_error_rate: 0.1 } }"
CRITERIA = "min_successful_actions: 1, max_error_rate: 0, review_period_days: 1, requires_human_sign_off: true"
EVIDENCE = "{ levels: [1], error_rate_ruled_out: 0.1, error_rate_expected: 0.1, confidence: 0.9 }"
RULE = "rules: [{ match: { topics: [job.a] }, decision: "
ACTION = "actions: [{ topics: [job.a], "
STEP = "name: w\ntrigger: t\nsteps: { a: { type: action, topic: job.a, "
INEFFECTIVE = [
    ("route", "r", RULE + "allow, route: q }]", {"reviewers.yaml": "people: []\nqueues: { q: {} }"}),
    ("constraints", "r", RULE + "deny, constraints: { max_runtime_sec: 5 } }]", {}),
    ("user_confirms", "r", RULE + "require_approval, user_confirms: true }]", {}),
    ("pool", "actions", "actions: [{ topics: [job.*], pool: a }, { topics: [job.a, job.b.*], pool: b }]", {}),
    ("run_by", "actions", ACTION + "pool: a }, { topics: [job.a], run_by: agent }]", {}),
    ("reversible", "actions", ACTION + "reversible: true }, { topics: [job.a], reversible: false }]", {}),
    ("phrases", "actions", ACTION + "phrases: false }, { topics: [job.*], phrases: true }]", {}),
    ("known_targets", "actions", ACTION + "known_targets: [team] }]", {"lists.yaml": "lists: { team: [a] }"}),
    ("request_from", "actions", ACTION + "request_from: [adapter] }]", {}),
    ("workspace", "actions", ACTION + "workspace: /srv/shop }]", {}),
    ("retry", "actions", ACTION + "run_by: agent, retry: safe }]", {}),
    ("optional", "actions", ACTION + "targets: { body: { kind: links, optional: false } } }]", {}),
    ("pools", "agents", f"agents: [{AGENT}, pools: [agent-itself] }}]", {}),
    ("initial_level", "agents", f"agents: [{AGENT}, initial_level: {{ level: 1, reason: r, signer: o }} }}]", {}),
    ("oidc", "agents", f"agents: [{AGENT} }}]\noidc: {{ issuer: 'https://id.example' }}", {}),
    ("default_constraints", "bundle", "default_constraints: { max_runtime_sec: 5 }", {"r.yaml": RULE + "allow }]"}),
    ("mode", "bundle", "mode: observe\nclasses: { default: { mode: enforce } }", {}),
    ("weights", "a", "audit: { sampling: { rate: 0.1, strategy: uniform, weights: { risk_tags: { prod: 2 } } } }", {}),
    ("normalise", "a", "audit: { sampling: { rate: 0.1, strategy: uniform, normalise: true } }", {}),
    ("cooldown_sec", "c", "approval_queue_policy: {}\nfatigue_controls: { cooldown_sec: 60 }", {}),
    ("error_rate_above", "a", LEVELS + "demotion_triggers: [{ error_rate_above: 0.1 }, { error_rate_above: 0.5 }]", {}),
    ("drift", "a", LEVELS + f"demotion_triggers: [{DRIFT}, {DRIFT}]", {}),
    ("drift", "a", LEVELS + f"demotion_triggers: [{DRIFT.replace('0.01', '0.1')}]", {}),
    ("trigger", "a", LEVELS + "demotion_triggers: [{ trigger: safety_incident }, safety_incident]", {}),
    (
        "evidence",
        "a",
        f"{LEVELS}promotion_criteria: {{ {CRITERIA}, evidence: {EVIDENCE} }}",
        {},
    ),
    ("email", "reviewers", "people: [{ id: ken, name: Ken, email: ken@example.com }]", {}),
    ("confidence", "output-policy", "detectors: [{ id: k, class: key, pattern: '(k_[0-9]+)', confidence: low }]", {}),
    ("passes_options", "p", "programs: [{ commands: [shop], effect: read, passes_options: true }]", {}),
    ("dialect", "p", "programs: [{ commands: [shop], effect: read, dialect: mysql }]", {}),
    ("on_timeout", "w", STEP + "on_timeout: fail } }", {}),
    ("factor", "w", STEP + "retry: { attempts: 2, backoff_sec: 1, factor: 3 } } }", {}),
]


@pytest.mark.parametrize(("key", "stem", "text", "others"), INEFFECTIVE, ids=[case[0] for case in INEFFECTIVE])
def test_a_key_without_an_effect_is_rejected(
    key: str, stem: str, text: str, others: dict[str, str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`policy check` points at the key. The folder still loads with a warning, and so does its copy in a log."""
    files = {f"{stem}.yaml": text, **others}
    for name, content in files.items():
        (tmp_path / name).write_text(content)
    checked = Cli(capsys)("policy", "check", str(tmp_path), "--json")
    errors = [fault["text"] for fault in checked.json()["faults"] if fault["severity"] == "error"]
    assert (checked.code, errors) == (1, [key])
    parse_documents(parse_bundle(files).documents)


@pytest.mark.parametrize("folder", [*SHIPPED, ARTICLE], ids=lambda folder: folder.name)
def test_no_shipped_policy_has_a_key_without_an_effect(folder: Path) -> None:
    """That includes the article's files, which cannot be changed."""
    assert [fault for fault in parse_bundle(read_folder(folder)).warnings if fault.has_no_effect] == []


def test_a_policy_that_kafka_could_not_be_set_up_for_is_refused() -> None:
    """Otherwise it could be published, and the next `up` would fail or create thousands of topics."""
    with pytest.raises(PolicyFaults, match="rights of the agent `a` would include"):
        parse_bundle({"agents.yaml": f"agents: [{AGENT} }}, {AGENT.replace('id: a', 'id: a.b')} }}]"})
    actions = "".join(f"- {{ topics: [job.t{number}], pool: p{number} }}\n" for number in range(POOLS_MAX + 1))
    with pytest.raises(PolicyFaults, match=f"more than {POOLS_MAX} pools"):
        parse_bundle({"actions.yaml": f"actions:\n{actions}"})
