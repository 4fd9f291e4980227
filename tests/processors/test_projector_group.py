"""Two projector processes on real Kafka and ClickHouse: each reads its share, and failures lose or double nothing.

The projectors have separate run folders and reach each other with TLS. ClickHouse gives them only the plan's rights.
"""

from __future__ import annotations

import json
import shutil
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final

import pytest
from prometheus_client.parser import text_string_to_metric_families

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.clients.auditor import Auditor
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.processors.verify.proof import check_proof, parse_proof
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.tree import TreeChecker
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import DECISIONS, INTENTS, TREE
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import load_master, load_public_keys
from sluicegate.streams.log.notes import list_log_keys
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.streams.process.ports import find_free_port
from sluicegate.streams.settings import Settings
from tests.bench.workload import PARTITIONS, IntentSigner, list_agent_ids, write_policy
from tests.support.crashes.crash_world import Process
from tests.support.fixtures.clickhouse import CODEC
from tests.support.fixtures.kafka import RunningBroker
from tests.support.servers.clickhouse_server import PASSWORD, running_server
from tests.support.servers.tcp_link import TcpLink
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

WAIT_SEC: Final = 150.0
JOBS: Final = len(list_agent_ids())
"""The jobs of a series: one for each agent, so equally many on each partition."""


class Instance(Process):
    """A projector with a run folder of its own, as on another host. All have the same instance name."""

    def __init__(self, tenant: Settings, folder: Path, stack: ExitStack) -> None:
        shutil.copytree(tenant.run_dir / "keys", folder / "keys")
        server, _, port = tenant.clickhouse_dsn.rpartition(":")
        self.clickhouse_link = stack.enter_context(closing(TcpLink(int(port))))
        dsn = f"{server}:{self.clickhouse_link.port}"
        own = {"run_dir": folder, "audit_host": "127.0.0.1", "metrics_port": find_free_port(), "clickhouse_dsn": dsn}
        self.settings = tenant.model_copy(update=own)
        super().__init__(self.settings, "projector", "0")
        self.auditor = Auditor(self.settings)

    def read_metrics(self) -> Counter[str]:
        """Each metric's value by `name` and by `name/reader`, without the prefix. Empty if nothing answers."""
        values: Counter[str] = Counter()
        with suppress(OSError, ValueError):
            port = json.loads(get_ready_path(self.settings.run_dir, "projector", "0").read_bytes())["health_port"]
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=5) as answer:
                families = text_string_to_metric_families(answer.read().decode())
                for sample in (sample for family in families for sample in family.samples):
                    name = sample.name.removeprefix("sluicegate_")
                    values[f"{name}/{sample.labels['reader']}" if "reader" in sample.labels else name] += round(
                        sample.value
                    )
        return values


class Tenant:
    """A gate, a ClickHouse server and two projectors."""

    def __init__(self, name: str, bootstrap: str, kafka_dir: Path, folder: Path, stack: ExitStack) -> None:
        write_policy(get_built_in_folder(), folder / "policies")
        settings = Settings(
            tenant=name,
            run_dir=folder / "run",
            bootstrap=bootstrap,
            logins_file=kafka_dir / "logins.json",
            archive_dir=folder / "archive",
            partitions=PARTITIONS,
            sealing="none",
            standby_state=name == "failing",  # the other test counts the records that a projector reads
            control_age_ms_max=2_000,
            clickhouse_dsn=f"http://sluicegate:{PASSWORD}@host",
        )
        settings = prepare(settings, folder / "policies").settings
        self.clickhouse = stack.enter_context(ExitStack())
        dsn = self.clickhouse.enter_context(running_server(folder / "clickhouse", "\n".join(plan_server(settings, ""))))
        self.settings = settings.model_copy(update={"clickhouse_dsn": dsn.format("sluicegate")})
        self.keys = list_log_keys(name, load_public_keys(settings))
        self.instances = [Instance(self.settings, folder / host, stack) for host in ("a", "b")]
        for process in (Process(settings, "gate", "0"), *self.instances):
            process.start()
            stack.callback(process.end)
            stack.callback(process.wake)
        self._publisher = stack.enter_context(closing(Publisher(settings, "admin")))
        self._signer = IntentSigner(CODEC, name, load_master(settings))
        self.series: list[str] = []

    def await_shares(self, *instances: Instance) -> list[Instance]:
        """Wait until these projectors copy equal shares, and return them with the appender first."""

        def is_settled() -> bool:
            metrics = [instance.read_metrics() for instance in instances]
            shares = {each[name] for each in metrics for name in ("owned_partitions", "copied_partitions")}
            is_ready = all(each["ready"] for each in metrics) and sum(each["tree_appender"] for each in metrics) == 1
            return is_ready and shares == {PARTITIONS // len(instances)}

        until(is_settled, lambda: [instance.log.read_text()[-3000:] for instance in instances], WAIT_SEC)
        return sorted(instances, key=lambda instance: -instance.read_metrics()["tree_appender"])

    def submit(self, series: str) -> None:
        """Write a series of intents."""
        self.series.append(series)
        messages = [self._signer.sign_intent(series, number, wall_clock.now_ms()) for number in range(JOBS)]
        self._publisher.publish_all([OutputRecord(INTENTS, one.key, one.value, one.headers) for one in messages])

    def await_decisions(self) -> list[Record]:
        """Wait until every intent is decided, and return the log."""

        def read_if_decided() -> list[Record]:
            records = read_log(self.settings).records
            names = Counter(CODEC.get_version(record.value).name for record in records if record.topic == DECISIONS)
            return records if names["Decision"] == JOBS * len(self.series) else []

        until(read_if_decided, str, WAIT_SEC)
        return read_log(self.settings).records  # the gate's transaction may have ended during the last read

    def assert_signed(self, instance: Instance) -> None:
        """Each record is one leaf of one tree, and this projector has a proof of a job of each partition and series."""
        self.await_decisions()
        checkpoint = instance.auditor.checkpoint()
        records, report = read_log(self.settings).records, VerifyReport()
        TreeChecker(CODEC, self.keys, StoredRecords(records), {}, report).run([checkpoint])
        assert report.tree is not None
        assert (report.faults, report.tree.size) == ([], sum(record.topic != TREE for record in records))
        intents = [record for record in records if record.topic == INTENTS]
        oldest_and_newest = [{one.partition: one for one in order}.values() for order in (intents[::-1], intents)]
        for intent in (one for chosen in oldest_and_newest for one in chosen):
            job_id = CODEC.decode(intent.value).job_id  # type: ignore[attr-defined]  # it is an intent
            proof = parse_proof(instance.auditor.proof(job_id, with_content=True), job_id)
            assert check_proof(proof, self.keys).faults == []
            own = [one for one in records if one.topic in (INTENTS, DECISIONS) and job_id.encode() in one.value]
            assert {(one.topic, one.offset) for one in own} <= {(one.topic, one.offset) for one in proof.records}

    def assert_copied(self, instance: Instance) -> None:
        """ClickHouse has each record once, according to this projector."""
        counts = Counter((record.topic, record.partition) for record in self.await_decisions())
        instance.auditor.coverage(wait_sec=WAIT_SEC)
        sql = "SELECT topic, partition, count(), uniqExact(offset) FROM events GROUP BY ALL ORDER BY ALL"
        expected = [[*partition, count, count] for partition, count in sorted(counts.items())]
        assert instance.auditor.query(sql, raw=True).rows == expected
        typed = instance.auditor.query("SELECT (SELECT count() FROM intents), count() FROM decisions", raw=True)
        assert typed.rows == [[JOBS * len(self.series)] * 2]

    def assert_whole(self, instance: Instance) -> None:
        self.assert_signed(instance)
        self.assert_copied(instance)


@pytest.fixture
def group(broker: RunningBroker, kafka_dir: Path, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Tenant]:
    with ExitStack() as stack:
        name = "failing" if "outage" in request.node.name else "sharing"
        yield Tenant(name, broker.bootstrap, kafka_dir, tmp_path, stack)


@pytest.mark.campaign
def test_each_projector_reads_its_share_and_a_kill_loses_nothing(group: Tenant) -> None:
    """The appender is killed while jobs arrive. Before that, the other projector answers through it."""
    appender, other = group.await_shares(*group.instances)
    group.submit("first")
    group.assert_whole(other)
    before = [instance.read_metrics() for instance in (appender, other)]
    log_before = group.await_decisions()

    group.submit("second")
    group.assert_whole(other)
    log = group.await_decisions()
    new = sum(record.topic != TREE for record in log) - sum(record.topic != TREE for record in log_before)

    def count_since(name: str) -> list[int]:
        return [one.read_metrics()[name] - old[name] for one, old in zip((appender, other), before, strict=True)]

    hashed, copied = count_since("records_read_total/tree"), count_since("records_read_total/copy")
    assert (sum(hashed), count_since("tree_leaves_total")) == (new, [new, 0])
    assert max(hashed) < 0.7 * new  # grants have the job as their key, so the shares are not exactly equal
    assert sum(copied) == len(log) - len(log_before)  # unlike the tree, the copy includes `log.tree`
    assert min(copied) > 0.3 * new
    assert other.read_metrics()["records_read_total/appender"] == 0
    until(lambda: count_since("decisions_total") == [JOBS // 2] * 2, lambda: count_since("decisions_total"))

    group.submit("third")
    appender.kill(0)
    group.submit("fourth")
    group.await_shares(other)
    group.assert_whole(other)


@pytest.mark.campaign
def test_a_freeze_a_restart_and_an_outage_of_clickhouse_lose_nothing(group: Tenant) -> None:
    """`make failures` runs this. Each role fails in each way while jobs arrive."""
    for role in range(2):
        instances = group.await_shares(*group.instances)
        victim, survivor = instances[role], instances[1 - role]
        group.submit(f"before-freeze-{role}")
        victim.freeze(0)
        group.submit(f"frozen-{role}")
        group.await_shares(survivor)
        group.assert_whole(survivor)
        victim.wake()
        group.submit(f"woken-{role}")
        instances = group.await_shares(*group.instances)
        group.assert_whole(victim)

        victim = instances[role]
        group.submit(f"before-kill-{role}")
        victim.kill(0)
        victim.start()
        group.await_shares(*group.instances)
        group.assert_whole(victim)

    appender, other = group.await_shares(*group.instances)
    other.clickhouse_link.is_cut = True
    group.submit("cut-off")
    group.assert_whole(appender)
    other.clickhouse_link.is_cut = False
    group.await_shares(*group.instances)
    group.assert_whole(other)

    def count_rebalances() -> list[int]:
        return [instance.log.read_text().count("this projector owns") for instance in group.instances]

    rebalances_before = count_rebalances()
    group.clickhouse.close()
    group.submit("without-clickhouse")
    until(lambda: not any(one.read_metrics()["copied_partitions"] for one in group.instances), str, WAIT_SEC)
    hashed_before = other.read_metrics()["records_read_total/tree"]
    group.submit("still-without")
    group.assert_signed(other)
    assert other.read_metrics()["records_read_total/tree"] > hashed_before
    with pytest.raises(Unavailable, match="ClickHouse does not answer"):
        other.auditor.query("SELECT 1")
    assert count_rebalances() == rebalances_before
