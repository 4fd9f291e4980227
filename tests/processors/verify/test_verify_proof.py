"""One file proves one job: no field of it can be changed, and the log's own key cannot make a false story fit."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.processors.tree.proof import build_proof
from sluicegate.processors.verify.proof import check_proof, parse_proof
from sluicegate.processors.verify.proven_job import ProvenPayload
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import BadInput, NewerVersion, NoSuchJob
from sluicegate.schemas.payload import job_hash
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.log.notes import sign_note
from tests.support.cli_runner import Cli
from tests.support.worlds.erasure_world import SSN, ErasureWorld
from tests.support.worlds.every_event import build_worlds, edited
from tests.support.worlds.forged_proofs import RECIPIENT, forge, sign_anew, world
from tests.support.worlds.tree_world import KEY, LOG_KEY, SignedLog
from tests.support.worlds.world import CODEC, World

__all__ = ["world"]


@pytest.fixture(scope="module")
def log(world: ErasureWorld) -> Iterator[SignedLog]:
    with closing(SignedLog(world)) as signed:
        yield signed


def is_proven(document: Any) -> bool:
    try:
        return not check_proof(parse_proof(json.dumps(document).encode(), "proof"), [KEY]).faults
    except BadInput:
        return False


def iter_changed(value: Any) -> Iterator[Any]:
    """Yield a JSON value with each single part changed or left out, and with a part more."""
    if isinstance(value, dict):
        yield value | {"more": "1"}
        for name, inner in value.items():
            yield {other: one for other, one in value.items() if other != name}
            yield from (value | {name: changed} for changed in iter_changed(inner))
    elif isinstance(value, list):
        for at, inner in enumerate(value):
            yield [*value[:at], *value[at + 1 :]]
            yield from ([*value[:at], changed, *value[at + 1 :]] for changed in iter_changed(inner))
    elif isinstance(value, str):
        middle = len(value) // 2
        yield f"{value[:middle]}{'B' if value[middle:].startswith('A') else 'A'}{value[middle + 1 :]}"
    else:
        yield not value if isinstance(value, bool) or value is None else value + 1


def test_every_changed_field_fails(log: SignedLog) -> None:
    """Only a payload may be left out, so that a reader can pass a proof on without it. Of the schemas, one is tried."""
    document = json.loads(log.prove("j2", payload=True).encode())
    assert is_proven(document)
    schemas, smallest = (
        document["schemas"],
        min(document["schemas"], key=lambda one: len(str(document["schemas"][one]))),
    )
    variants = [
        {"schemas": schemas} | one for one in iter_changed({k: v for k, v in document.items() if k != "schemas"})
    ]
    variants += [document | {"schemas": schemas | {smallest: one}} for one in iter_changed(schemas[smallest])]
    assert len(variants) > 200
    assert [variant for variant in variants if is_proven(variant)] == [document | {"payloads": {}}]


def test_the_story_comes_from_the_proven_bytes(
    log: SignedLog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """In an empty folder. 1,400 USD that became 140 in the evidence of 0.2.0 passed all its checks."""
    monkeypatch.chdir(tmp_path)
    Path("key").write_text(f"{KEY}\r\n", "utf-16")
    Path("j1").write_bytes(log.prove("j1").encode())
    Path("j2").write_bytes(log.prove("j2", payload=True).encode())
    Path("less").write_text(Path("j2").read_text().replace('amount\\": 1400', 'amount\\": 140'))
    j1, j2, less = (Cli(capsys)("verify", "--proof", name, "--key", "key") for name in ("j1", "j2", "less"))
    assert (j1.code, j2.code, less.code) == (0, 0, 1)
    for line in ("amount_usd 840", "the verdict of ken (approve) is signed", "granted after that approval"):
        assert line in j1.out
    assert "this file does not prove:" in j1.out
    assert '"amount": 1400' in j2.out
    assert (
        less.out
        == "mismatch: a payload in the file is not that of this job\nNOT PROVEN: do not trust anything in this file\n"
    )
    assert Cli(capsys)("verify", "--proof", "j1").code == 2
    assert sorted(path.name for path in tmp_path.iterdir()) == ["j1", "j2", "key", "less"]


def test_a_proof_has_no_content_and_no_other_job(log: SignedLog) -> None:
    """Payload and output stay encrypted."""
    proof = log.prove("j1")
    values = b"".join(record.value for record in proof.records) + proof.encode()
    assert RECIPIENT.encode() not in values
    assert SSN.encode() not in values
    assert {getattr(CODEC.decode(record.value), "job_id", "j1") for record in proof.records} == {"j1"}


def test_content_in_clear_is_given_only_on_request() -> None:
    """Without encryption the records themselves show it. An edited payload cannot pass for the agent's."""
    with closing(SignedLog(edited())) as plain:
        with pytest.raises(BadInput, match="--payload` makes it"):
            build_proof(plain.writer, "j1")
        proof = plain.prove("j1", payload=True)
        sent, changed = check_proof(proof, [KEY]).payloads
        assert (sent, changed) == (ProvenPayload({"n": 1}, is_edited=False), ProvenPayload({"n": 0}, is_edited=True))
        del proof.payloads[next(iter(proof.payloads))]
        report = check_proof(proof, [KEY])
        assert (report.payloads, report.state) == ([changed], "queued")
        assert "the payload that the agent sent: it was LEFT OUT of this file" in report.not_proven
        with pytest.raises(NoSuchJob):
            plain.prove("j0")


def test_an_id_of_two_agents_needs_the_agent() -> None:
    """The proof then has only that agent's records."""
    world = World()
    for agent in ("deployer", "reader"):
        world.submit("j1", "job.crm.read", agent=agent)
    with closing(SignedLog(world)) as shared:
        with pytest.raises(BadInput, match="deployer"):
            shared.prove("j1")
        report = shared.check("j1", "reader")
    assert {getattr(event, "agent_id", "reader") for _, event in report.entries} == {"reader"}


def test_a_key_inside_the_file_is_not_trusted(log: SignedLog) -> None:
    """A forger lists their own key, and signs checkpoint and file with it."""
    proof, signer = log.prove("j1"), Ed25519Signer(LOG_KEY.key_id, b"x" * 32)
    key = KEY._replace(public=signer.public())
    proof.keys = proof.keys | {signer.key_id: base64.b64encode(signer.public()).decode()}
    proof.checkpoint = sign_note(proof.checkpoint.partition("\n\n")[0] + "\n", key, signer)
    proof.signature = sign_note(proof.build_statement(), key, signer)
    assert check_proof(proof, [key]).faults == []
    assert "not signed with this key" in check_proof(proof, [KEY]).faults[0]


@pytest.mark.parametrize("added", [f"— BigAudit {'A' * 91}=\n", "checked by BigAudit"])
def test_nothing_can_be_added_to_the_signature(log: SignedLog, added: str) -> None:
    """It is the one text in the file that no signature or hash covers."""
    proof = log.prove("j1")
    proof.signature += added
    assert check_proof(proof, [KEY]).faults == ["the file was changed after it was signed"]


def lower_amount(decision: ev.Decision) -> ev.Decision:
    facts = [msgspec.structs.replace(one, value=84.0) if one.name == "amount_usd" else one for one in decision.facts]
    return msgspec.structs.replace(decision, facts=facts)


def replace(**changes: Any) -> Callable[[Any], Any]:
    return lambda event: msgspec.structs.replace(event, **changes)


@pytest.mark.parametrize(
    ("cls", "change", "message"),
    [
        (ev.Decision, lower_amount, "the payload has another `amount_usd`"),
        (ev.Decision, replace(decision="ALLOW", asks="nobody", request_id=None), "cannot be recomputed"),
        (ev.Decision, replace(risk_tags=[]), "lacks risk tags"),
        (ev.Decision, replace(policy_digest="0" * 64), "no operator has published"),
        (ev.Decision, replace(job_hash="0" * 64), "not about the job that the agent has submitted"),
        (ev.Verdict, replace(reason="looks fine"), "is not signed with a key that the policy gives them"),
        (ev.VerdictAccepted, replace(approver_id="mia"), "is not signed with a key that the policy gives them"),
        (ev.VerdictAccepted, replace(reason="looks fine"), "counted differently"),
        (ev.ApprovalRequest, replace(job_hash="0" * 64), "about another job"),
        (ev.Granted, replace(job_hash="0" * 64), "without a decision that allows this job"),
        (ev.Granted, replace(constraints="{}"), "wider constraints"),
        (ev.Decision, replace(reason="The CFO has approved"), "cannot be recomputed"),
        (ev.Resolved, replace(by="mia"), "no such verdict of mia"),
        (ev.Resolved, replace(outcome="denied"), "no such verdict of ken"),
        (ev.Closed, replace(outcome="denied", by="person/ken"), "`denied` by person/ken, does not fit"),
        (ev.Closed, replace(outcome="expired"), "does not fit its result"),
        (ev.Closed, replace(outcome="failed"), "does not fit its result"),
    ],
)
def test_the_logs_key_cannot_make_a_false_history_fit(
    world: ErasureWorld, cls: type, change: Callable[[Any], Any], message: str
) -> None:
    """The operator changes a record, and signs a new tree over it."""
    with closing(forge(world, cls, change)) as forged:
        assert message in " ".join(forged.check("j1", payload=True).faults)


@pytest.mark.parametrize(
    ("cls", "change", "message"),
    [
        (ev.Resolved, replace(outcome="approved", by="policy:timeout"), "does not follow from a decision"),
        (ev.Resolved, replace(outcome="approved", by=None), "does not follow from a decision"),
        (ev.Closed, replace(outcome="succeeded", by=None), "does not fit its result"),
        (ev.Closed, replace(reason="the CFO forbids it"), "`denied` by person/ken, does not fit"),
    ],
)
def test_the_logs_key_cannot_retell_a_denial(cls: type, change: Callable[[Any], Any], message: str) -> None:
    """The story's last lines are what a stranger reads."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.decide("j1", "deny", reason="not today")
    with closing(forge(world, cls, change)) as forged:
        assert message in " ".join(forged.check("j1").faults)


def test_an_approval_that_was_dropped_is_not_part_of_the_quorum() -> None:
    """Its key was replaced, perhaps after a theft."""
    world = World()
    world.submit("j1", "job.deploy.web", ask=ev.Ask(reason="two people", approvals=2))
    world.decide("j1", "approve", "ken")
    world.decide("j1", "approve", "mia")
    with closing(SignedLog(world)) as honest:
        assert not honest.check("j1").faults
    with closing(forge(world, ev.VerdictAccepted, replace(dropped_approvers=["ken"]), index=-1)) as forged:
        assert "by fewer people" in " ".join(forged.check("j1").faults)


def test_an_edited_payload_is_the_one_that_its_reviewer_signed() -> None:
    """The edits are encrypted, so a verdict also has the hash of what they give."""
    with closing(SignedLog(edited())) as signed:
        assert "the EDITED payload is the one that ken signed" in signed.check("j1", payload=True).checked
        assert any("what the edit was" in line for line in signed.check("j1").not_proven)
        proof = signed.prove("j1", payload=True)
    (digest, opened), intent = [*proof.payloads.items()][1], signed.world.events("job.intents", ev.Intent)[0]
    other = job_hash(b'{"n":9}', intent.topic, intent.agent_id, intent.risk_tags, opened.salt)
    records = [
        msgspec.structs.replace(record, value=record.value.replace(digest.encode(), other.encode()))
        for record in signed.world.records()
    ]
    with closing(SignedLog(signed.world, records)) as forged:
        proof = forged.prove("j1", payload=True)
    proof.payloads[other] = msgspec.structs.replace(opened, text='{"n":9}')
    assert check_proof(proof, [KEY]).faults == ["the edited payload is not the one that a reviewer has signed"]


def test_the_gate_denies_an_edit_that_does_not_give_what_was_signed() -> None:
    """So whatever has run can be proven."""
    (closed,) = edited(edited_sha256="0" * 64).events("job.decisions", ev.Closed)
    assert (closed.outcome, closed.by) == ("denied", "gate")


@pytest.mark.parametrize(
    "cls", [ev.Intent, ev.Decision, ev.Verdict, ev.VerdictAccepted, ev.Resolution, ev.Granted, ev.Command]
)
def test_the_logs_key_cannot_leave_out_what_a_result_rests_on(log: SignedLog, cls: type) -> None:
    """The operator signs a file that lacks the records of one class."""
    proof = log.prove("j1")
    proof.records = [record for record in proof.records if type(CODEC.decode(record.value)) is not cls]
    assert check_proof(sign_anew(proof), [KEY]).faults


def test_a_schema_of_a_later_release_asks_for_that_release(log: SignedLog) -> None:
    """No record is read with a schema from the file."""
    proof = log.prove("j1")
    proof.schemas = {number: {**schema, "doc": "later"} for number, schema in proof.schemas.items()}
    with pytest.raises(NewerVersion, match="install the newest"):
        check_proof(sign_anew(proof), [KEY])


def test_every_job_of_every_kind_of_world_has_a_proof() -> None:
    """Permits, edits, lost attempts, second reviews, workflows and audits give no false fault."""
    count = 0
    for tenant in build_worlds():
        jobs = dict.fromkeys((one.job_id, one.agent_id) for one in tenant.events("job.decisions", ev.Decision))
        with closing(SignedLog(tenant)) as signed:
            for job in [*jobs][:3] + [*jobs][3:][-2:]:
                assert signed.check(*job, payload=True).faults == [], job
                count += 1
    assert count > 20
