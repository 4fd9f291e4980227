"""Enrolled hosts: for which principals their signatures are valid and until when, and their enrolment file."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from functools import reduce
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sluicegate.admin.enrolment import ROLES_BY_SETTING
from sluicegate.cli.operate.enrol import ROLES, revoke
from sluicegate.grants.authority import find_signature_fault
from sluicegate.processors.base.control import Control
from sluicegate.processors.run import StepControl
from sluicegate.schemas.errors import BadInput, LoginRefused
from sluicegate.schemas.events import Command, Decision, MemberEnrolled, MemberRevoked, Refused, Started, TokenChanged
from sluicegate.streams.contract.services import SERVICES
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.members import with_revocation_check
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier, strip_member
from sluicegate.streams.keys.members import PRINCIPALS_BY_ROLE, build_consent_message
from sluicegate.streams.settings import Settings
from tests.support.worlds.probe_world import MODEL, probe_files
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, OPERATOR, OPERATORS, PEOPLE, TENANT, World, ids

ROOT = Ed25519Signer("operator/operator", b"r" * 32)


def host(principal: str, member: str = "h") -> Ed25519Signer:
    return Ed25519Signer(f"{principal}#{member}", hashlib.sha256(member.encode()).digest())


def public(signer: Ed25519Signer) -> str:
    return base64.b64encode(signer.public()).decode()


class Hosts(World):
    """A tenant whose first operator enrols hosts."""

    trusted: Mapping[str, Ed25519Verifier] = {**OPERATORS, ROOT.key_id: Ed25519Verifier(ROOT.public())}

    def send_command(self, by: Ed25519Signer, cls: Any, **fields: Any) -> str | None:
        """Write a command and return its refusal code, if any."""
        self.log.advance(1)
        event = cls(command_id=self.new_id("command"), by=strip_member(by.key_id), **fields)
        self.signed(by, COMMANDS, fields.get("scope", "member"), event)
        last = self.state().last_result
        assert last is not None
        return last.code

    def enrol(self, role: str, subject: str = "", member: str = "h", by: Any = ROOT, **overrides: Any) -> str | None:
        fields = {"name": "host", "public_key": public(host("", member)), "consent": b"", **overrides}
        return self.send_command(by, MemberEnrolled, member_id=member, role=role, subject=subject, **fields)

    def revoke(self, by: Ed25519Signer = OPERATOR) -> str | None:
        return self.send_command(by, MemberRevoked, member_id="h")

    def ask(self, job_id: str, member: str = "h") -> None:
        self.signed(host("agent/deployer", member), "job.intents", "deployer", self.intent(job_id, "job.a.read"))

    def judged(self) -> list[str]:
        self.run()
        return [event.job_id for event in self.events("job.decisions", Decision)]


def test_only_records_written_before_a_members_revocation_are_accepted() -> None:
    """The gate reads both only after the revocation. A new enrolment of the name does not revive the old key."""
    world = Hosts()
    world.enrol("agent", "deployer")
    world.ask("before")
    assert world.revoke() is None
    assert world.enrol("agent", "deployer", "new") is None
    world.ask("after")
    world.ask("renewed", "new")
    assert world.judged() == ["before", "renewed"]
    assert world.last("job.decisions", Refused).code == "unknown_key"
    assert not world.verify().faults


@pytest.mark.parametrize(
    ("role", "subject", "allowed"),
    [
        ("agent", "deployer", ["agent/deployer"]),
        ("agent", "stranger", []),
        ("worker", "default", ["pool/default"]),
        ("api", "", ["agent/reader", "pool/agent-itself"]),
        ("gate", "", ["gate/gate"]),
        ("desk", "", ["desk/desk"]),
        ("reviewer", "ken", []),
        ("notify", "", ["notify/notify"]),
        ("timers", "", []),
    ],
)
def test_a_member_signs_only_for_its_own_principals(role: str, subject: str, allowed: list[str]) -> None:
    """An agent API signs only for agents with a token; a reviewer's host needs that person's consent."""
    world = Hosts()
    assert world.enrol(role, subject) is None
    world.send_command(OPERATOR, TokenChanged, scope="agent:reader", token_sha256="0" * 64)
    tried = "agent/deployer agent/reader agent/stranger agent/workflow/x agent/* pool/default pool/agent-itself"
    names = f"{tried} gate/gate desk/desk person/ken operator/operator oversight/oversight notify/notify".split()
    assert [name for name in names if Control(world.state(), TENANT, None, {}).get_verifier(f"{name}#h")] == allowed
    world.revoke()
    assert [name for name in names if Control(world.state(), TENANT, None, {}).get_verifier(f"{name}#h")] == []


@pytest.mark.parametrize("agreed", ["ken", "rosa"])
def test_a_verdict_of_a_member_needs_the_consent_of_its_person_and_is_evidence(agreed: str) -> None:
    """Another person's consent is not valid. The proof holds the key and the enrolment that authorizes it."""
    world, own = Hosts(), host("person/ken")
    world.enrol("reviewer", "ken", consent=PEOPLE[agreed].sign(build_consent_message(TENANT, public(own))))
    world.submit("j", "job.deploy.web")
    verdict = world.verdict("j", "approve")
    world.signed(own, "approval.verdicts", verdict.desk, verdict)
    world.run()
    assert len(world.grants("j")) == (agreed == "ken")
    proof = SignedLog(world).check("j")
    assert proof.faults == []
    assert any("signed by the enrolled reviewer" in line for line in proof.checked) == (agreed == "ken")


@pytest.mark.parametrize("agreed", [MODEL, PEOPLE["ken"]])
def test_a_models_host_needs_the_consent_of_the_key_that_the_policy_names(agreed: Ed25519Signer) -> None:
    """An operator alone cannot take over the authority that a model has earned."""
    world = Hosts(probe_files(model={}))
    world.enrol("model", "screener", consent=agreed.sign(build_consent_message(TENANT, public(host("")))))
    control = Control(world.state(), TENANT, None, {})
    accepted = [name for name in ("model/screener", "model/other", "person/ken") if control.get_verifier(f"{name}#h")]
    assert accepted == (["model/screener"] if agreed is MODEL else [])


def test_workers_and_verify_take_the_grants_of_an_enrolled_gate_until_a_second_after_its_revocation() -> None:
    """This gate keeps running after its revocation, as a compromised one would."""

    class Remote(Hosts):
        gate_key = host("gate/gate")

    world = Remote()
    world.enrol("gate")
    world.revoke()
    for job_id, taken in (("at-once", True), ("late", False)):
        world.submit(job_id, "job.a.read")
        (grant,) = [record for record in world.log.records("job.grants.default") if record.key == job_id.encode()]
        assert (find_signature_fault(grant, TENANT, {}, world.state().members) is None) == taken
        assert (not world.verify().faults) == taken
        world.log.advance(1_000)


@pytest.mark.parametrize("early", [False, True])
@pytest.mark.parametrize(("role", "pool"), [("worker", "default"), ("worker", "other"), ("api", "agent-itself")])
def test_a_member_reports_only_for_grants_of_its_own_pool(role: str, pool: str, early: bool) -> None:
    """The id of a grant is no secret: an agent API reads it, and it can be computed before the grant exists."""
    world, rehearsal = Hosts(), Hosts()
    world.enrol(role, pool)
    rehearsal.submit("j", "job.a.read")
    (grant,) = rehearsal.grants("j")
    if not early:
        world.submit("j", "job.a.read")
    started = Started(**ids(grant), pool="default", worker_id="w", job_hash=grant.job_hash, granted_seq=99)
    world.signed(host(f"pool/{pool}"), "job.starts", grant.agent_id, started)
    world.run()
    if early:
        world.submit("j", "job.a.read")
    assert [event.code for event in world.events("job.results", Refused)] == ["wrong_signer"] * (pool != "default")


def test_an_enrolled_operator_pauses_but_does_not_enrol() -> None:
    """Only the first operator can enrol hosts. A revoked operator's commands are refused."""
    world, own = Hosts(), host("operator/ida")
    assert world.enrol("operator", "ida") is None
    assert world.send_command(own, Command, kind="pause", scope="everything") is None
    assert [world.enrol("gate", member="g", by=by) for by in (own, OPERATOR)] == ["wrong_signer"] * 2
    assert world.send_command(own, TokenChanged, scope="agent:reader") is None
    assert world.send_command(own, TokenChanged, scope="agent:reader", token_sha256="0" * 64) == "wrong_signer"
    for kind in ("set_level", "activate"):
        assert world.send_command(own, Command, kind=kind, scope="agent:reader", level=3, reason="x") == "wrong_signer"
    assert world.revoke(own) is None
    assert world.send_command(own, Command, kind="resume", scope="everything") == "unknown_key"


def test_no_other_member_gives_commands() -> None:
    """A gate's key cannot sign operator commands, and oversight cannot revoke a member."""
    world = Hosts()
    world.enrol("oversight")
    world.enrol("gate", member="g")
    assert world.revoke(host("oversight/oversight")) == "wrong_signer"
    assert world.send_command(host("gate/gate", "g"), Command, kind="pause", scope="everything") == "unknown_key"


def test_bad_and_repeated_enrolments_are_refused() -> None:
    """A copy of an enrolment does not undo its revocation."""
    world = Hosts()
    bad = [("agent", "*"), ("operator", "operator"), ("king", "")]
    assert {world.enrol(*item) for item in bad} | {world.enrol("gate", public_key="x")} == {"bad_member"}
    assert [world.enrol("gate"), world.enrol("gate", member="other")] == [None, "name_used"]
    assert [world.revoke(), world.revoke(), world.enrol("gate")] == [None, "unknown_member", "name_used"]


def test_every_process_can_be_enrolled() -> None:
    """The lists of roles agree."""
    assert set(SERVICES) < set(ROLES) == set(PRINCIPALS_BY_ROLE)


def test_each_setting_reaches_an_enrolled_host_or_is_known_to_stay() -> None:
    """An enrolled key service once lacked `content_retention_days`, and so it kept every key."""
    chosen_by_each_host = ("_dir", "_file", "_host", "_port", "_tls_cert", "_tls_key", "_location", "standby_state")
    for_the_administrator = ("policies", "replication", "_bytes_per_sec_max", "broker_time_percent_max")
    written_separately = ("bootstrap", "pools", "enrolment")
    staying = (*chosen_by_each_host, *for_the_administrator, *written_separately)
    assert [name for name in Settings.model_fields if name not in ROLES_BY_SETTING and not name.endswith(staying)] == []


def test_revoke_calls_a_ticket_system_by_that_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The role `tickets` is not a noun that fits the sentence."""
    member = SimpleNamespace(role="tickets", name="helpdesk", is_valid_at=lambda _: False)
    state = SimpleNamespace(members={"m1": member})
    monkeypatch.setattr("sluicegate.clients.operator.read_control_state", lambda _: state)
    monkeypatch.setattr("sluicegate.admin.enrolment.remove_login", lambda *_: "")
    revoke("tickets", "helpdesk")
    assert capsys.readouterr().out == "revoked the ticket system helpdesk\n"


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "host.yaml"
    path.write_text("enrolment: {role: gate, name: host, member_id: h, password: hunter2, files: {a: aHVudGVyMg==}}")
    path.chmod(0o600)
    monkeypatch.setenv("SLUICEGATE_CONFIG", str(path))
    return path


def test_the_file_is_private_or_mounted_and_its_secrets_are_never_shown(file: Path) -> None:
    """0440 is how Kubernetes mounts a secret. Handlers are denied access to `secret_paths`."""
    for mode in (0o600, 0o400, 0o440):
        file.chmod(mode)
        assert file in Settings().secret_paths
    assert "hunter2" not in f"{Settings()!r} {Settings()} {Settings().model_dump()}"
    for mode in (0o644, 0o444, 0o660):
        file.chmod(mode)
        with pytest.raises(BadInput, match="chmod 600"):
            Settings()


@pytest.mark.parametrize("damage", [("role: gate,", ""), ("==}}", ""), ("==", ""), ("hunter2", "[hunter2]")])
def test_a_damaged_file_is_refused_without_its_content(file: Path, damage: tuple[str, str]) -> None:
    """Errors go to logs that others read."""
    file.write_text(file.read_text().replace(*damage))
    with pytest.raises(BadInput) as raised:
        Settings()
    assert "hunter2" not in str(raised.value)
    assert "aHVud" not in str(raised.value)


def test_a_process_ends_at_its_own_revocation(file: Path) -> None:
    """It exits with the reason, instead of writing records that would be refused."""
    world = Hosts()
    fold = with_revocation_check(world.fold, Settings().enrolment)
    world.enrol("gate")
    reduce(fold, world.log.records(COMMANDS), ControlState())
    world.revoke()
    with pytest.raises(LoginRefused, match="gate `host`, which was revoked"):
        reduce(fold, world.log.records(COMMANDS), ControlState())


@pytest.mark.parametrize("missing", [*keys.TRUST_FILES, keys.MASTER, keys.AUDIT_MASTER, "gate.gate.key"])
def test_a_gate_that_lacks_a_file_names_it_before_it_connects(tmp_path: Path, missing: str) -> None:
    """There is no Kafka here. Without the check it would take partitions, and refuse validly signed records."""
    settings = Settings(run_dir=tmp_path)
    for make in (keys.create_operator_key, keys.create_monitor_key, keys.create_pool_key, keys.create_service_key):
        make(settings, "gate")
    keys.make_master(settings)
    keys.make_audit_master(settings)
    (keys.get_keys_dir(settings) / missing).unlink()
    with pytest.raises(BadInput, match=missing):
        StepControl(settings, "gate", "0", CODEC)


def test_no_operator_key_is_created_locally_once_hosts_are_enrolled(tmp_path: Path) -> None:
    """The enrolled hosts would not know the key, and would ignore that operator's pause."""
    settings = Settings(run_dir=tmp_path)
    first = keys.create_operator_key(settings, "operator")
    keys.write_private(keys.get_keys_dir(settings) / keys.ENROLLED_MARKER, b"")
    assert keys.create_operator_key(settings, "operator") == first
    with pytest.raises(BadInput, match="enrol operator"):
        keys.create_operator_key(settings, "ida")


@pytest.mark.parametrize("role", ["gate", "projector", "oversight", "desk", "web"])
def test_only_some_services_may_report_lost_records_and_none_may_resume(role: str) -> None:
    """The right to write `control.commands` lets a gate or a projector restrict, and nothing else."""
    world, signer = Hosts(), host(f"{role}/{role}")
    world.enrol(role)
    for kind in ("records_lost", "resume"):
        world.send_command(signer, Command, kind=kind, scope="everything")
    assert bool(world.state().pauses) == (role in ("gate", "projector", "oversight"))
