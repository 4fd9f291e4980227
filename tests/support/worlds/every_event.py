"""Tenants in memory whose logs together have every event class that a step writes."""

from __future__ import annotations

import json
from typing import Any, Final

import yaml

from sluicegate.grants.lookups import split_answer
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.events import (
    ApprovalRequest,
    Ask,
    Breached,
    ConversationEnded,
    Delivery,
    Lookup,
    MemberRevoked,
    PermitOffered,
    Progressed,
    Reinstatement,
    UserRequest,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.payload import SALT_BYTES, edit_payload, hash_payload, wrap_unencrypted
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.testing.tenant import WORKERS
from tests.support.policies.audits import build_corrected_world
from tests.support.policies.autonomy import earn_level
from tests.support.policies.autonomy import files as trust_files
from tests.support.policies.outputs import LEAKED, actions, view
from tests.support.policies.questions import answer, ask
from tests.support.policies.shared_facts import TWICE, pay
from tests.support.policies.shared_facts import files as payments
from tests.support.worlds.audit_world import build_audited_world
from tests.support.worlds.desk_world import Desk
from tests.support.worlds.login_world import FIRST_OPERATOR, MEMBER, LoginWorld, make_web_signer
from tests.support.worlds.permit_world import AGENT, PermitWorld, draft_coding_files
from tests.support.worlds.probe_world import build_measured_world, build_recalled_world
from tests.support.worlds.workflow_world import WorkflowWorld
from tests.support.worlds.world import CODEC, World, agent_key, ids, policy_files

SECOND_LOOK: Final = "approval_queue_policy: {}\nfatigue_controls: { sampled_second_review_rate: 1.0 }\n"


def edited(edited_sha256: str = "") -> World:
    """A job with a title, which a reviewer edits."""
    rule = "rules: [{id: edit, match: {topics: ['*']}, decision: require_approval, editable: [n]}]"
    actions = "actions: [{topics: ['*'], title: Read}]"
    world = World(policy_files(**{"actions.yaml": actions, "safety-policy.yaml": rule}))
    world.submit("j1", "job.crm.read")
    (request,) = world.events("approval.requests", ApprovalRequest)
    changed = edit_payload(*world.keys.open(request.payload), {"n": 0}, request.request_id)
    assert not isinstance(changed, str)
    edits = world.keys.seal(b'{"n":0}', bytes(16), "", "edit")
    world.decide("j1", "approve", edited=["n"], edits=edits, edited_sha256=edited_sha256 or hash_payload(*changed))
    return world


def troubled() -> World:
    """A worker that reports out of order and is lost, one that breaks a constraint, and an agent that reports late."""
    world = World(policy_files(**{"actions.yaml": "actions: [{topics: ['job.own.*'], run_by: agent}]"}))
    for job_id, topic in (("lost", "job.crm.read"), ("breach", "job.crm.read"), ("late", "job.own.read")):
        world.submit(job_id, topic)
    (lost,), (breach,), (late,) = world.grants("lost"), world.grants("breach"), world.grants("late", AGENT_POOL)
    world.write_unsigned("job.starts", "deployer", Progressed(**ids(lost), worker_id="w1"))
    for grant in (lost, breach, late):
        world.start(grant)
    broken = Breached(**ids(breach), worker_id="w1", constraint="network_allowlist", detail="x", prevented=True)
    world.write_unsigned("job.starts", "deployer", broken)
    world.finish(breach)
    world.advance_ms(3_700_000)
    world.finish(late)
    return world


def permitted() -> World:
    """A confirmed job becomes a permit, which is used and revoked."""
    world = PermitWorld(draft_coding_files())
    world.shell("git push origin fix", user_can_confirm=True)
    world.answer("confirmed")
    offer = world.last("agent.permits", PermitOffered)
    world.command_permit("give", offer.permit_id, permit=offer.permit, queue=offer.queue, excluded=offer.excluded)
    world.shell("git push origin fix")
    world.command_permit("revoke", offer.permit_id)
    world.signed(agent_key(AGENT), "job.intents", AGENT, Reinstatement(job_id="j1", agent_id=AGENT))
    world.run()
    return world


class CompanyWorld(LoginWorld):
    """Has agents, too."""

    def activate(self, files: dict[str, str], **settings: Any) -> None:
        agent = {"id": "deployer", "owner": "bob", "version": "1", "key": {"kind": "hmac"}}
        rule = {"id": "all", "match": {"topics": ["*"]}, "decision": "require_approval"}
        own = {"agents.yaml": {"agents": [agent]}, "rules.yaml": {"rules": [rule]}}
        super().activate(files | {name: yaml.safe_dump(document) for name, document in own.items()}, **settings)


def barred() -> World:
    """A person tries to approve a job that names them by their e-mail address."""
    world = CompanyWorld()
    world.log_in("u-ann", "ops", aliases=["ann@example.com"])
    world.submit("j1", "job.crm.read", on_behalf_of="ann@example.com")
    world.signed(make_web_signer("person/ann"), "approval.verdicts", "desk", world.verdict("j1", "approve", "ann"))
    world.run()
    world.control(FIRST_OPERATOR, MemberRevoked(command_id="c", member_id=MEMBER, by=ROOT_OPERATOR))
    return world


def cancelled() -> World:
    """A tool call that is cancelled after its grant, and what the agent API reports about its conversation."""
    world = World()
    world.submit("j1", "job.crm.read", terms_hash="0" * 32)
    world.withdraw("j1")
    words = wrap_unencrypted(b"Read the orders", bytes(SALT_BYTES))
    for event in (
        Delivery(job_id="j1", agent_id="deployer", is_delivered=False),
        UserRequest(job_id="conversation:chat-1", agent_id="deployer", request=words),
        ConversationEnded(agent_id="deployer", conversation="chat-1"),
    ):
        world.signed(agent_key("deployer"), "job.intents", "deployer", event)
    world.run()
    return world


def with_workflows() -> World:
    """A run that is cancelled, one that completes, and one that an agent calls as a tool."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.begin("r1")
    flow.begin("r1", payload={"order": "B-1"})
    flow.send_run_command("r1", "pause")
    flow.send_run_command("r1", "cancel")
    flow.begin("r2")
    flow.work("r2", "analyze", {"amount": 45, "prior_refunds": 0})
    flow.work("r2", "process", {})
    flow.submit("j1", "job.workflow.customer-refund")
    flow.decide("j1", "approve")
    return flow


def looked_up() -> World:
    """A job whose lookup is answered, and one whose lookup is not."""
    action = "actions: [{topics: ['job.crm.read'], lookup: {age_days: number, tier: text}}]"
    world = World(policy_files(**{"actions.yaml": action}))
    world.submit("answered", "job.crm.read")
    (question,) = world.events("job.grants.default", Lookup)
    facts = split_answer(question, {"age_days": 3, "tier": "basic"})
    event = CODEC.decode(WorkerEvents(CODEC, "w1", world.keys).build_lookup_answer(question, facts).value)
    world.signed(WORKERS, "job.intents", "deployer", event)
    world.submit("late", "job.crm.read")
    world.advance(20)
    return world


def build_worlds() -> list[World]:
    """Return worlds whose logs together contain every class in `CLASSES`."""
    jobs = World()
    jobs.submit("read", "job.crm.read")
    jobs.submit("read", "job.crm.read")
    jobs.start(jobs.grants("read")[0])
    jobs.submit("waits", "job.deploy.web")
    answer(jobs, ask(jobs, "waits"))
    jobs.withdraw("waits")
    jobs.command("pause", "agent:deployer")
    jobs.submit("held", "job.crm.list")
    jobs.advance(31)
    jobs.log.produce("job.intents", b"deployer", b"rubbish")
    jobs.acknowledge()
    jobs.run()

    leaking = World(policy_files(**{"actions.yaml": actions()}))
    leaking.submit("j1", "job.crm.list")
    leaking.start(leaking.grants("j1")[0])
    leaking.finish(leaking.grants("j1")[0], json.dumps(LEAKED).encode())
    view(leaking)

    trusted = World(trust_files())
    earn_level(trusted)

    again = World(policy_files(**{"contract.yaml": SECOND_LOOK}))
    again.submit("j1", "job.crm.read", ask=Ask(reason="unsure"))
    again.decide("j1", "approve")

    desk = Desk()
    desk.open_request()
    desk.send_handling("ask", "r1", "ann", note="why on a Friday?")
    desk.send_handling("claim", "r1", "ann")
    desk.duty("rest", "bob", until_ms=desk.log.clock_ms + 60_000)
    desk.send_handling("escalate", "r1", "ann", note="too large for us")
    desk.alarm()

    twice = World(payments(TWICE))
    pay(twice, "j1")
    pay(twice, "j2")
    twice.decide("j2", "deny")

    return [
        jobs,
        leaking,
        trusted,
        again,
        desk,
        with_workflows(),
        twice,
        edited(),
        troubled(),
        permitted(),
        barred(),
        build_audited_world(12),
        cancelled(),
        build_measured_world(),
        build_recalled_world(),
        build_corrected_world(),
        looked_up(),
    ]
