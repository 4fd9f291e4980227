"""With the default encryption, only the parties to a job can read its content. Runs against Kafka.

After the scenario, the test searches every topic of the tenant (uncommitted records, changelogs, keys, values and
headers), the broker's segment files, the ClickHouse tables, the run folder (state, logs and ClickHouse's files), and
the output of CLI commands that do not act as a party to the job.
"""

from __future__ import annotations

import base64
import contextlib
import io
import json
import os
import signal
from pathlib import Path
from typing import Any, Final

import pytest
from confluent_kafka import Consumer, TopicPartition

from sluicegate.cli.main import run
from sluicegate.clients.agent import Agent
from sluicegate.clients.auditor import Auditor
from sluicegate.clients.jobs.intents import build_intent
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.clients.pending import Pending
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import Publisher, build_signed_headers
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from sluicegate.worker.handler.call import Call
from sluicegate.worker.runtime import Worker
from tests.support.cli_runner import CliResult
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import Tenant, running_up
from tests.support.waiting import until
from tests.support.worlds.clients_world import now_ms

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.smoke]

TENANT: Final = "sealed"
SSN: Final = "536-90-4399"
CARD: Final = "4539578763621486"
TOKEN: Final = "ghp_" + "R7tKq2LmZx0Pw9VbN4cYd8HsJf3GaUe1Xo5T"
VERSION: Final = "9.81-kestrel"
"""The version that a reviewer's edit substitutes for the requested one."""
SECRETS: Final = (SSN, CARD, TOKEN, VERSION)
SEEN: Final = "seen-by-everybody"
"""A job id that must be found in every place searched. It proves that the search works."""
WAIT_SEC: Final = 40.0
CHUNK_BYTES: Final = 1 << 22
VERBS: Final = (
    "tail --no-follow --all --json",
    "tail --no-follow --all",
    f"audit job {SEEN} --json",
    "dead-letters --json",
    "verify --json",
    "policy impact --policies policies --json",
)


def forms(text: str) -> list[bytes]:
    """Return the encodings of the text to search for: UTF-8, UTF-16, hex and base64."""
    plain = text.encode()
    forms = [plain, text.encode("utf-16-le"), plain.hex().encode()]
    for before in range(3):  # base64 looks different at each place in a group of three bytes
        whole = base64.b64encode(bytes(before) + plain).decode().rstrip("=")
        forms.append(whole[4 if before else 0 : -2].encode())
    return forms


FORMS: Final = {secret: forms(secret) for secret in SECRETS}


class Locations:
    """The places in which a secret or the public job id was found."""

    def __init__(self) -> None:
        self.secrets: set[tuple[str, str]] = set()
        self.seen: set[str] = set()

    def search(self, kind: str, where: str, content: bytes) -> None:
        for secret, wanted in FORMS.items():
            if any(form in content for form in wanted):
                self.secrets.add((where, secret))
        if SEEN.encode() in content:
            self.seen.add(kind)

    def search_files(self, kind: str, folder: Path, pattern: str = "*") -> None:
        for file in sorted(folder.rglob(pattern)):
            if file.is_file() and not file.is_symlink():
                with file.open("rb") as content:
                    rest = b""
                    while chunk := content.read(CHUNK_BYTES):
                        self.search(kind, str(file.relative_to(folder)), rest + chunk)
                        rest = chunk[-256:]


def work(worker: Worker) -> None:
    """Register handlers that return secrets."""

    @worker.handles("job.crm.read")
    def read(call: Call) -> dict[str, Any]:
        return {"who": call.payload["who"], "card": CARD, "internal_notes": TOKEN, "ok": True}

    @worker.handles("job.crm.list")
    def dump(call: Call) -> dict[str, Any]:
        return {"people": [{"ssn": SSN}], "connection": f"token {TOKEN}"}

    @worker.handles("job.report.read")
    def fails(call: Call) -> dict[str, Any]:
        raise ValueError(f"no customer with {SSN}")

    @worker.handles("job.deploy.*")
    def deploy(call: Call) -> dict[str, Any]:
        return {"deployed": call.payload["version"]}


def ended(pending: Pending) -> Outcome:
    found = pending.result(WAIT_SEC)
    assert isinstance(found, Outcome), pending.state
    return found


class Scenario:
    """Runs the scenario once and records what each party could read."""

    def __init__(self, up: Tenant) -> None:
        self.settings, self.up = up.settings(), up
        self.places, self.read = Locations(), dict[str, Any]()
        pools = [Worker(self.settings, name) for name in ("default", "deploy")]
        for worker in pools:
            work(worker)
            worker.start()
        with Agent(self.settings, "researcher") as researcher, Agent(self.settings, "deployer") as deployer:
            self.researcher, self.deployer = researcher, deployer
            try:
                with Reviewer(self.settings, "ken") as ken, Reviewer(self.settings, "mei") as mei:
                    self._redacted()
                    self._held(mei)
                    self._edited(ken)
                    self._garbled()
                    self._keys_restart()
            finally:
                for worker in pools:
                    worker.stop()
        self._ask()

    def _redacted(self) -> None:
        given = {"who": SSN, "note": CARD}
        job = self.researcher.submit("job.crm.read", given, job_id=SEEN, context={"because": f"of {TOKEN}"})
        self.read["redacted"] = ended(job).value
        self.read["failed"] = ended(self.researcher.submit("job.report.read", {"who": SSN})).value
        again = self.researcher.submit("job.crm.read", {"who": TOKEN}, job_id=SEEN)
        self.read["other content"] = ended(again).code

    def _held(self, mei: Reviewer) -> None:
        for choice in ("released", "redacted", "destroyed"):
            job = self.researcher.submit("job.crm.list", {"who": SSN}, job_id=f"list-{choice}")
            request = self._request(mei, job.job_id)
            self.read["masked"] = mei.show(request).payload
            self.read["viewed"] = mei.view(request, WAIT_SEC)
            if choice == "destroyed":
                mei.destroy(request, "nobody needs it", WAIT_SEC)
            else:
                mei.release(request, redacted=choice == "redacted", timeout_sec=WAIT_SEC)
            self.read["redacted-list" if choice == "redacted" else choice] = ended(job).value

    def _request(self, reviewer: Reviewer, job_id: str) -> str:
        def found() -> str:
            return next((request.request_id for request in reviewer.requests() if request.job_id == job_id), "")

        return until(found, lambda: f"nobody was asked about `{job_id}`")

    def _edited(self, ken: Reviewer) -> None:
        job = self.deployer.submit("job.deploy.web", {"version": "1.2", "why": SSN}, job_id="edited")
        request = self._request(ken, "edited")
        self.read["shown"] = ken.show(request).payload
        with Reviewer(self.settings, "rosa") as owner:
            shown = owner.show(request)
            self.read["by the owner"] = [shown, *owner.with_texts([shown, shown])]
            self.read["listed for the owner"] = request in [one.request_id for one in owner.requests()]
            self.read["title for the owner"] = owner.show(request, texts=False).title
        self.read["title"] = until(lambda: ken.show(request, texts=False).title)
        ken.approve(request, "not that one", timeout_sec=WAIT_SEC, edits={"version": VERSION})
        self.read["edited"] = ended(job).value

    def _garbled(self) -> None:
        """Publish a correctly encrypted but truncated intent, which becomes a dead letter."""
        signer = load_agent_signer(self.settings, "researcher")
        intent = build_intent(
            signer,
            TENANT,
            "researcher",
            "1",
            "job.crm.read",
            {"who": SSN},
            payload_bytes_max=10_000,
            job_id="garbled",
            keys=self.researcher.keys,
            now_ms=now_ms(),
        )
        value, topic = Codec(get_registry("")).encode(intent)[:-3], to_kafka_name(TENANT, "job.intents")
        headers = build_signed_headers(signer, topic, intent, "garbled", now_ms(), b"researcher", value)
        publisher = Publisher(self.settings, "agent.researcher")
        publisher.publish("job.intents", b"researcher", value, headers)
        publisher.close()

    def _keys_restart(self) -> None:
        os.kill(self.up.ready["processes"]["keys.0"]["pid"], signal.SIGKILL)
        self.read["after a kill"] = ended(self.researcher.submit("job.crm.read", {"who": SSN})).value

    def _ask(self) -> None:
        """Search the audit store and the output of the CLI commands in `VERBS`."""
        auditor = Auditor(self.settings)
        auditor.coverage(WAIT_SEC)
        for name in [row[0] for row in auditor.query("SHOW TABLES").rows]:
            rows = auditor.query(f"SELECT * FROM {name} LIMIT 10000").rows  # a table's own name
            self.places.search("clickhouse", f"table {name}", json.dumps(rows).encode())
        for words in VERBS:
            result = run_cli(*words.split())
            self.read[words] = result.out
            self.places.search("verbs", words, (result.out + result.err).encode())
        for letter in json.loads(self.read["dead-letters --json"]):
            shown = run_cli("dead-letters", letter["letter"], "--json")
            printed = (shown.out + shown.err).encode()
            self.places.search("verbs", "dead-letters show", bytes.fromhex(shown.json()["hex"]) + printed)
        self.read["status"] = run_cli("job", "status", SEEN, "--as", "researcher", "--json").json()


def run_cli(*args: str) -> CliResult:
    """Run a CLI command. Keep stderr apart, because a slow command prints its progress there."""
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
        code = run(args)
    return CliResult(code, out.getvalue(), err.getvalue())


def search_topics(settings: Settings, places: Locations) -> set[str]:
    """Search every record of the tenant, including aborted ones, and return the topic names."""
    consumer = Consumer(
        {
            **build_kafka_config(settings, ADMIN),
            "group.id": f"{TENANT}.reader-of-everything",
            "isolation.level": "read_uncommitted",
            "enable.auto.commit": False,
        }
    )
    names = [
        name for name in consumer.list_topics(timeout=10).topics if name.startswith(f"{TENANT}.") or TENANT in name
    ]
    left: dict[tuple[str, int], int] = {}
    for name in names:
        for partition in consumer.list_topics(name, timeout=10).topics[name].partitions:
            low, high = consumer.get_watermark_offsets(TopicPartition(name, partition), timeout=10)
            if high > low:
                left[name, partition] = high
    consumer.assign([TopicPartition(name, partition, 0) for name, partition in left])
    try:
        while left:
            for message in consumer.consume(2_000, 5.0):
                assert message.error() is None, message.error()
                position = (str(message.topic()), int(message.partition() or 0))
                parts = [message.key() or b"", message.value() or b""]
                parts += [value or b"" for _, value in message.headers() or ()]
                kind = "changelogs" if "changelog" in position[0] else "topics"
                places.search(kind, position[0], b"\0".join(parts))
            for at in consumer.position([TopicPartition(*position) for position in left]):
                if at.offset >= left[str(at.topic), at.partition]:
                    del left[str(at.topic), at.partition]
    finally:
        consumer.close()
    return set(names)


def editable(policies: Path) -> None:
    """A reviewer may give a deployment another version, and reads only what they may decide."""
    people = policies / "reviewers.yaml"
    people.write_text(people.read_text().replace("read_all_roles: [approver]", ""))
    file = policies / "change-control.yaml"
    rule = 'reason: "A change to production waits for a second pair of eyes"\n'
    file.write_text(file.read_text().replace(rule, f'{rule}    editable: ["version"]\n'))


@pytest.fixture(scope="module")
def scenario(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Scenario:
    """Run the scenario, stop the tenant, and search everything that it left behind."""
    folder = tmp_path_factory.mktemp("sealed")
    with pytest.MonkeyPatch.context() as patched, running_up(broker, kafka_dir, folder, TENANT, editable) as up:
        for name, value in up.environment.items():
            patched.setenv(name, value)
        patched.chdir(folder)
        scenario = Scenario(up)
        search_topics(scenario.settings, scenario.places)
    scenario.places.search_files("run folder", folder / "run")
    # Not deeper: other tests delete their topics meanwhile.
    for segments in sorted((kafka_dir / "kafka" / "data").glob(f"*{TENANT}*")):
        scenario.places.search_files("segments", segments, "*.log")
    return scenario


def test_nothing_that_a_job_held_is_readable_anywhere(scenario: Scenario) -> None:
    """No topic, file, table or CLI output shows a payload, context, edit, output, result or handler error."""
    assert scenario.places.secrets == set()
    assert scenario.places.seen >= {"topics", "changelogs", "segments", "run folder", "clickhouse", "verbs"}


def test_the_parties_to_a_job_can_read_it(scenario: Scenario) -> None:
    """The agent reads its reviewed results, reviewers read the request, and the worker reads what was approved."""
    read = scenario.read
    assert read["redacted"] == {"who": "[REDACTED]", "card": "[REDACTED]", "ok": True}
    assert read["status"]["outcome"]["value"] == read["redacted"]
    assert read["failed"]["error"]["message"] == "no customer with [REDACTED]"
    assert TOKEN not in read["masked"]
    assert "people" in read["masked"]
    assert TOKEN in read["viewed"]
    assert TOKEN in str(read["released"])
    assert TOKEN not in str(read["redacted-list"])
    assert "people" in str(read["redacted-list"])
    assert read["destroyed"] is None
    assert json.loads(read["shown"]) == {"version": "1.2", "why": SSN}
    assert read["edited"] == {"deployed": VERSION}
    assert read["other content"] == "id_reused"


def test_somebody_who_may_not_decide_a_request_cannot_read_it(scenario: Scenario) -> None:
    """Rosa owns the agent, so the key service gives her neither the payload's key nor the title's."""
    read = scenario.read
    assert [(shown.is_withheld, shown.payload) for shown in read["by the owner"]] == [(True, "")] * 3
    assert (read["listed for the owner"], read["title for the owner"]) == (False, None)
    assert "1.2" in read["title"].line


def test_verify_and_impact_can_decrypt_payloads(scenario: Scenario) -> None:
    """`verify` finds no fault, and `policy impact` skips no encrypted payload."""
    assert json.loads(scenario.read["verify --json"])["clean"] is True
    impact = json.loads(scenario.read["policy impact --policies policies --json"])
    assert impact["ok"] is True
    assert impact["skipped"] == {}


def test_an_agent_outlives_a_killed_key_service(scenario: Scenario) -> None:
    """It waits until the service is back, instead of failing or leaving its payload in the clear."""
    assert scenario.read["after a kill"]["who"] == "[REDACTED]"
