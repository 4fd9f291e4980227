"""Authorization on real Kafka: every topic gets records that must be refused, and each refusal is recorded.

The tests share one running tenant. The attacks are published all at once, by logins that may write and by the admin,
and the log is read once. The broker refuses writes that a login's ACLs forbid and notes them in its authorizer log.
"""

from __future__ import annotations

import re
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from sluicegate.admin.active_policy import load_control_state
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.cli.audit.verify import verify_live
from sluicegate.infra import acls
from sluicegate.infra.supervisor import Supervisor
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.errors import LoginRefused
from sluicegate.schemas.events import Verdict
from sluicegate.schemas.payload import unwrap_unencrypted
from sluicegate.streams.contract.topics import APPLICATIONS, get_topic_spec, list_topic_names
from sluicegate.streams.contract.topics import TOPICS as TABLE
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import load_agent_signer, load_person_signer
from sluicegate.streams.keys.logins import build_kafka_config, load_logins, resolve_login, save_logins
from sluicegate.streams.settings import Settings
from sluicegate.worker.runtime import Worker
from tests.support.fixtures.kafka import RunningBroker
from tests.support.identity import identity_attacks as attacks
from tests.support.identity.identity_attacks_runs import attack_workflow_topics
from tests.support.identity.identity_world import VERIFY, WAIT_SEC, Attack, IdentityWorld, now_ms
from tests.support.waiting import until
from tests.support.worlds.clients_world import RecordingHandler

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.smoke]

TENANT: Final = "identity"
AGENTS: Final = ("deployer", "researcher", "cleaner")
POOLS: Final = ("default", "deploy")
LOGINS: Final = acls.list_logins(AGENTS, POOLS)
TOPICS: Final = list_topic_names(POOLS)
SIGNED: Final = (
    "job.intents",
    "approval.verdicts",
    "control.commands",
    "policy.snapshots",
    "agent.incidents",
    "workflow.triggers",
)
SIGNED_TYPES: Final = {
    "Intent",
    "Withdrawal",
    "Verdict",
    "Command",
    "SnapshotPublished",
    "Incident",
    "Trigger",
    "RunCommand",
}
READ_BY_STEPS: Final = {topic for app in APPLICATIONS.values() if app.exactly_once for topic in app.inputs}
DENIAL: Final = re.compile(r"Principal = User:(\S+) is Denied operation = (\S+) .* on resource = (\w+):\w+:(\S+)")
REFUSAL: Final = b"a record that no access list lets through"
LOGIN_SEC_MAX: Final = 15.0


class AttackResults(NamedTuple):
    """What is known when all attacks are over."""

    world: IdentityWorld
    report: VerifyReport
    ran: list[str]
    pauses: tuple[str, ...]
    snapshots: int

    def written(self, name: str) -> list[Any]:
        """Every event of a class that is not an attack itself."""
        places = {attack.place for attack in self.world.attacks}
        records = self.world.records(name)
        return [event for record, event in records if (record.topic, record.partition, record.offset) not in places]

    def foreign(self) -> set[tuple[str, int, int]]:
        """Return the positions of the records that `verify` reports."""
        return {(fault.topic, fault.partition, fault.offset) for fault in self.report.faults}


@pytest.fixture(scope="module")
def settings(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Settings:
    """A tenant with the shipped policies, its topics, logins and ACLs."""
    settings = Settings(
        tenant=TENANT,
        run_dir=tmp_path_factory.mktemp("identity"),
        bootstrap=broker.bootstrap,
        logins_file=kafka_dir / "logins.json",
        control_age_ms_max=2_000,
        unmatched_wait_sec=2,
        request_timeout_sec=600,
        sealing="none",  # what is attacked here reaches the gate as it was written
    )
    return prepare(settings, get_built_in_folder()).settings


@pytest.fixture(scope="module")
def attack_results(settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AttackResults]:
    """Honest jobs, then all attacks at once, then the log."""
    calls = RecordingHandler(tmp_path_factory.mktemp("calls"))
    world = IdentityWorld(settings)
    worker = Worker(settings, "default", {"*": calls})
    try:
        with Supervisor(settings, ("gate", "outputs", "desk", "workflows", "timers")) as processes:
            processes.start()
            processes.wait_ready(90)
            worker.start()
            try:
                _honest_jobs(world)
                _all_attacks(world)
            finally:
                worker.stop()
        control = load_control_state(settings)
        yield AttackResults(world, verify_live(settings), calls.jobs, control.pauses, len(control.snapshots))
    finally:
        world.close()


def _honest_jobs(world: IdentityWorld) -> None:
    """Three reads that run, one deploy that a person approves, one that waits for a person."""
    jobs = [(f"read-{agent}", agent, "job.crm.read") for agent in AGENTS]
    jobs += [("deploy", "deployer", "job.deploy.web"), ("held", "deployer", "job.deploy.web")]
    for job_id, agent, topic in jobs:
        signer = load_agent_signer(world.settings, agent)
        record = world.signed(signer, "job.intents", agent, attacks.intent(world.settings, agent, job_id, topic))
        world.write(f"agent.{agent}", "job.intents", *record)
    world.flush()
    held = ("deploy", "held")  # audits that are drawn open requests, too
    world.until("the requests", lambda: all(world.events("RequestOpened", job_id=job_id) for job_id in held))
    (request,) = world.events("ApprovalRequest", job_id="deploy")
    ken = load_person_signer(world.settings, "ken")
    verdict = Verdict(
        verdict_id="verdict-honest",
        request_id=request.request_id,
        desk=attacks.DESK,
        verdict="approve",
        approver_id="ken",
        policy_snapshot=request.policy_snapshot,
        job_hash=request.job_hash,
        decision_ts_ms=now_ms(),
    )
    world.write("reviewer", "approval.verdicts", *world.signed(ken, "approval.verdicts", attacks.DESK, verdict))
    world.flush()
    world.until("the results", lambda: len(world.events("Closed", outcome="succeeded")) == len(AGENTS))
    world.until("the grant", lambda: bool(world.events("AttemptOpened", job_id="deploy")))
    world.until("the grant", lambda: bool(world.events("Grant", job_id="deploy")))


def _all_attacks(world: IdentityWorld) -> None:
    attacks.attack_intents(world)
    attacks.attack_verdicts(world)
    attacks.attack_control(world)
    attacks.attack_incidents(world)
    attacks.attack_starts_and_outputs(world)
    attacks.attack_grants(world)
    attacks.attack_journals(world)
    attacks.attack_requests_and_resolutions(world)
    attacks.attack_remaining_topics(world)
    attack_workflow_topics(world)
    world.flush()
    world.until("the honest start", lambda: bool(world.events("AttemptStarted", job_id="deploy")))
    attacks.attack_outputs_after_start(world)
    world.flush()
    _read_answers(world)
    attacks.replay_last_journal_records(world)
    world.flush()
    _read_answers(world)


def _read_answers(world: IdentityWorld) -> None:
    """Read until every attack is answered or the timeout passes. The tests report what is missing."""
    deadline = time.monotonic() + WAIT_SEC / 2
    while world.unanswered(world.attacks) and time.monotonic() < deadline:
        world.read()


def test_the_matrix_is_the_topic_table() -> None:
    """Every topic in the table must be attacked, including a new one."""
    assert {get_topic_spec(topic).name for topic in TOPICS} == {spec.name for spec in TABLE}
    signed = {spec.name for spec in TABLE if set(spec.types) & SIGNED_TYPES}
    assert signed == set(SIGNED)


@pytest.mark.parametrize("topic", TOPICS)
def test_every_topic_is_attacked(attack_results: AttackResults, topic: str) -> None:
    """Signed topics get every attack, steps' inputs get all that need no signature, and every topic gets a forgery."""
    kinds = {attack.kind for attack in attack_results.world.attacks if attack.topic == topic}
    wanted = {"forged"}
    if topic in READ_BY_STEPS or topic in SIGNED or topic == "job.grants.default":
        wanted |= {"misrouted", "replayed", "garbage"}
    if topic in SIGNED:
        wanted |= {"unsigned", "stale"}
    assert wanted <= kinds


def _attacks(attack_results: AttackResults, topic: str) -> list[Attack]:
    return [attack for attack in attack_results.world.attacks if attack.topic == topic]


@pytest.mark.parametrize("topic", TOPICS)
def test_each_attack_is_refused_and_leaves_an_event(attack_results: AttackResults, topic: str) -> None:
    """A record that passes the ACLs is refused by its consumer, which logs the refusal."""
    attacks = _attacks(attack_results, topic)
    assert [str(attack) for attack in attacks if attack.error is not None] == []
    assert attack_results.world.unanswered(attacks) == []


@pytest.mark.parametrize("topic", TOPICS)
def test_verify_names_what_no_service_wrote(attack_results: AttackResults, topic: str) -> None:
    """The admin bypasses ACLs. `verify` reports what it wrote as a service, but not what was properly refused."""
    attacks = _attacks(attack_results, topic)
    named = attack_results.foreign()
    assert [str(attack) for attack in attacks if VERIFY in attack.expected and attack.place not in named] == []
    assert [str(attack) for attack in attacks if VERIFY not in attack.expected and attack.place in named] == []


def test_verify_finds_nothing_else(attack_results: AttackResults) -> None:
    """Despite the attacks, the services' own records are recomputed byte for byte."""
    places = {attack.place for attack in attack_results.world.attacks}
    assert attack_results.report.faults_count == len(attack_results.report.faults)
    assert [
        fault for fault in attack_results.report.faults if (fault.topic, fault.partition, fault.offset) not in places
    ] == []


def test_no_attack_took_effect(attack_results: AttackResults) -> None:
    """No attack led to a decision, a grant, a resolution, a pause or a result."""
    reads = {f"read-{agent}" for agent in AGENTS}
    assert {event.job_id for event in attack_results.written("Decision")} == {*reads, "deploy", "held"}
    assert sorted([event.job_id for event in attack_results.written("Grant")]) == sorted({*reads, "deploy"})
    assert sorted([event.job_id for event in attack_results.written("Result")]) == sorted({*reads, "deploy"})
    resolved = [(event.job_id, event.outcome, event.by) for event in attack_results.written("Resolved")]
    assert sorted(resolved) == [("deploy", "approved", "ken"), ("held", "denied", "ken")]
    assert attack_results.pauses == ()
    assert attack_results.snapshots == 1


def test_a_worker_runs_a_grant_once_and_unaltered(attack_results: AttackResults) -> None:
    """No grant that the admin wrote ran, because the broker's owner does not have the gate's key."""
    assert sorted(attack_results.ran) == sorted(f"read-{agent}" for agent in AGENTS)


def test_an_incident_says_who_it_was(attack_results: AttackResults) -> None:
    """A forged or unsigned record is an incident. A refusal names the signer if the signature was valid."""
    refusals = {event.code: event for event in attack_results.world.events("Refused") if event.agent_id == "deployer"}
    assert refusals["unsigned"].incident
    assert refusals["bad_signature"].incident
    assert (refusals["unsigned"].principal, refusals["unsigned"].authenticated) == (None, False)
    assert refusals["agent_mismatch"].principal == "agent/researcher"


def test_the_dead_letters_hold_the_bytes(attack_results: AttackResults) -> None:
    """What could not be read is kept whole."""
    letters = attack_results.world.events("DeadLetter", reason="malformed")
    kept = [unwrap_unencrypted(event.value)[0] for event in letters if event.message != "made up"]
    assert set(kept) == {attacks.GARBAGE}


# --- what the broker refuses


class Refusals(NamedTuple):
    """Per login what the broker answered for each topic, and what its authorizer log says."""

    errors: dict[str, dict[str, int | None]]
    denied: dict[str, set[tuple[str, str, str]]]


def _quiet(settings: Settings, user: str, **extra: str) -> dict[str, Any]:
    return {**build_kafka_config(settings, user, **extra), "log_level": 0}


def _may_write(login: str) -> set[str]:
    """Return the topics that the login may write according to the topic table, not the ACLs."""
    role = login.partition(".")[0]
    return {topic for topic in TOPICS if role in get_topic_spec(topic).writers and get_topic_spec(topic).types}


def _denied(broker: RunningBroker) -> dict[str, set[tuple[str, str, str]]]:
    found: dict[str, set[tuple[str, str, str]]] = defaultdict(set)
    for match in DENIAL.finditer(broker.log.read_text(errors="replace")):
        if match[1].startswith(f"{TENANT}."):
            found[match[1].removeprefix(f"{TENANT}.")].add((match[2], match[3], match[4].removeprefix(f"{TENANT}.")))
    return found


@pytest.fixture(scope="module")
def refusals(settings: Settings, broker: RunningBroker) -> Refusals:
    """Each login writes to each topic that is not its to write."""
    errors: dict[str, dict[str, int | None]] = {login: {} for login in LOGINS}
    producers = {login: Producer(_quiet(settings, login)) for login in LOGINS}
    for login, producer in producers.items():
        for topic in sorted(set(TOPICS) - _may_write(login)):

            def report(error: KafkaError | None, _: Any, login: str = login, topic: str = topic) -> None:
                errors[login][topic] = None if error is None else error.code()

            try:
                producer.produce(f"{TENANT}.{topic}", REFUSAL, b"deployer", on_delivery=report)
            except KafkaException as refused:  # the broker's refusal has arrived during this call
                report(refused.args[0], None)
    for producer in producers.values():
        assert producer.flush(WAIT_SEC) == 0
    return Refusals(errors, _denied(broker))


@pytest.mark.parametrize("login", LOGINS)
def test_the_broker_refuses_who_may_not_write(refusals: Refusals, login: str) -> None:
    """Every forbidden write is refused, and the authorizer logs the login and the topic."""
    wanted = set(TOPICS) - _may_write(login)
    assert refusals.errors[login] == dict.fromkeys(wanted, KafkaError.TOPIC_AUTHORIZATION_FAILED)
    lines = {topic for operation, _, topic in refusals.denied[login] if operation in ("WRITE", "DESCRIBE")}
    assert wanted <= lines


def test_what_the_broker_refused_is_not_in_the_log(attack_results: AttackResults, refusals: Refusals) -> None:
    """No refused record was written."""
    assert sum(map(len, refusals.errors.values())) > 300
    attack_results.world.read()
    assert [record.topic for record, _ in attack_results.world.log if record.value == REFUSAL] == []


def _expect_line(broker: RunningBroker, login: str, operation: str, resource: str, name: str) -> None:
    missing = f"no denial of {login} at {resource} {name}"
    until(lambda: (operation, resource, name) in _denied(broker)[login], lambda: missing, LOGIN_SEC_MAX)


def _refusal(attempt: Callable[[], Any]) -> int:
    with pytest.raises(KafkaException) as caught:
        attempt()
    code: int = caught.value.args[0].code()
    return code


@pytest.mark.parametrize("group", ["agent.researcher", "gate", "worker.default"])
def test_an_agent_joins_no_group_of_another(settings: Settings, broker: RunningBroker, group: str) -> None:
    """It could otherwise take that group's partitions or move its offsets."""
    consumer = Consumer(_quiet(settings, "agent.deployer", group_id=f"{TENANT}.{group}"))
    consumer.subscribe([f"{TENANT}.job.decisions"])
    message = consumer.poll(WAIT_SEC)
    consumer.close()
    assert message is not None
    error = message.error()
    assert error is not None
    assert error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED
    _expect_line(broker, "agent.deployer", "DESCRIBE", "Group", group)


@pytest.mark.parametrize("name", ["agent.researcher.0", "gate.0", "worker.default.1"])
def test_an_agent_takes_no_transactional_id_of_another(settings: Settings, broker: RunningBroker, name: str) -> None:
    """It would fence the process that works under it."""
    producer = Producer(_quiet(settings, "agent.deployer", transactional_id=f"{TENANT}.{name}"))
    code = _refusal(lambda: producer.init_transactions(WAIT_SEC))
    assert code == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    _expect_line(broker, "agent.deployer", "DESCRIBE", "TransactionalId", name)


@pytest.mark.parametrize(
    "login", ["agent.deployer", "gate", "desk", "reviewer", "operator", "monitor", "worker.default"]
)
def test_raw_outputs_are_for_output_review(settings: Settings, broker: RunningBroker, login: str) -> None:
    """Nobody else that acts reads what a worker returned before it was reviewed."""
    consumer = Consumer(_quiet(settings, login, group_id=resolve_login(settings, login)))
    topic = f"{TENANT}.job.outputs"
    actual = consumer.list_topics(topic, timeout=WAIT_SEC).topics[topic].error
    if actual is None:  # who writes a topic may see that it is there
        consumer.assign([TopicPartition(topic, 0, 0)])
        message = consumer.poll(WAIT_SEC)
        actual = None if message is None else message.error()
    consumer.close()
    assert actual is not None
    assert actual.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    denied = _denied(broker)[login]
    assert {("READ", "Topic", "job.outputs"), ("DESCRIBE", "Topic", "job.outputs")} & denied


@pytest.mark.parametrize("login", ["agent.deployer", "gate", "reviewer", "auditor"])
def test_nobody_deletes_records_or_alters_topics(settings: Settings, broker: RunningBroker, login: str) -> None:
    """No record is deleted, no topic, and no setting of one is changed, whoever asks."""
    client = AdminClient(_quiet(settings, login))
    topic = f"{TENANT}.job.decisions"
    shorter = ConfigResource(
        ConfigResource.Type.TOPIC,
        topic,
        incremental_configs=[ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)],
    )
    attempts: list[dict[Any, Any]] = [
        client.delete_records([TopicPartition(topic, 0, 1)]),
        client.delete_topics([topic]),
        client.incremental_alter_configs([shorter]),
    ]
    codes = {_refusal(future.result) for answers in attempts for future in answers.values()}
    assert codes == {KafkaError.TOPIC_AUTHORIZATION_FAILED}
    _expect_line(broker, login, "DELETE", "Topic", "job.decisions")
    _expect_line(broker, login, "ALTER_CONFIGS", "Topic", "job.decisions")


def test_a_wrong_password_ends_the_client(settings: Settings, tmp_path: Path) -> None:
    """Librdkafka would retry forever. Our client raises an error that does not contain the password."""
    logins = load_logins(settings.logins_path)
    save_logins(tmp_path / "logins.json", {**logins, f"{TENANT}.agent.deployer": "not-the-password"})
    wrong = settings.model_copy(update={"logins_file": tmp_path / "logins.json"})
    with pytest.raises(LoginRefused, match=r"agent\.deployer") as caught:
        Publisher(wrong, "agent.deployer")
    assert "not-the-password" not in str(caught.value)
