"""What the log's tree costs: its share of a job's processor time, and the time of a proof from a long log.

The tree runs in this process, so that its time can be told from the projector's. The jobs run on gate, outputs, key
service and a worker only, which makes the share larger than under `up`. The broker's work for the tree counts for them.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from email.message import Message as Headers
from http import HTTPStatus
from pathlib import Path
from typing import Final

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.processors.clickhouse.service import QueryRequest
from sluicegate.processors.run import find_proof_faults
from sluicegate.processors.tree.process import TreeService, running_tree
from sluicegate.processors.verify.proof import parse_proof
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import Result
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.folder import load_public_keys
from sluicegate.streams.log.notes import list_log_keys
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings, settings_to_env
from tests.bench.bench_cluster import BenchCluster, UncommittedBatch, running
from tests.bench.checkout import Program
from tests.bench.figures import BenchResults, build_figure
from tests.bench.jobs import USER_COMMAND, read_machine_cpu_sec
from tests.bench.projection import read_all
from tests.bench.workload import Message

BATCH_RECORDS: Final = 50_000
SHARE_AIM: Final = 0.05


def measure(
    cluster: BenchCluster, results: BenchResults, *, rounds: int, jobs: int, records: int, idle_sec: float
) -> None:
    """Run ``rounds`` of ``jobs``, fill the log up to ``records``, and make the proofs of the first jobs."""
    settings = cluster.create_tenant(
        "tree", Settings.model_fields["commit_interval_ms"].default, change=_use_demo, sealing=AES_256_GCM
    )
    with ExitStack() as stack:
        for name in ("keys", "gate", "outputs"):
            stack.enter_context(running(settings, name))
        agent = [_start_user(stack, settings, role) for role in ("worker", "agent")][1]
        service = stack.enter_context(running_tree(settings, find_proof_faults))
        agent.ask(f"flood {jobs // 4}")
        own, others = zip(*[_time_jobs(service, agent, jobs) for _ in range(rounds)], strict=True)
        idle, others_idle = _measure_cpu_sec(lambda: time.sleep(idle_sec))
    results.figures += [
        build_figure("tree, processor time for a job", "ms", own, "all else", others, SHARE_AIM),
        build_figure("tree of a quiet log", "cores", [idle / idle_sec], "all else", [others_idle / idle_sec]),
    ]
    log = [record for record in read_log(settings).records if record.topic != TREE]
    job_ids = [event.job_id for one in log if isinstance(event := cluster.codec.decode(one.value), Result)][:5]
    with closing(TreeService(settings, find_proof_faults)) as service:
        short_made, short_checked = zip(*[_time_proof(service, settings, job_id) for job_id in job_ids], strict=True)
        for first in range(len(log), records, BATCH_RECORDS):
            UncommittedBatch(
                settings, _copy_job(log, job_ids[0], range(first, min(first + BATCH_RECORDS, records)))
            ).commit()
        began, size = time.perf_counter(), service.checkpoint[1]
        service.update()
        rate, size = (service.checkpoint[1] - size) / (time.perf_counter() - began), service.checkpoint[1]
        made, checked = zip(*[_time_proof(service, settings, job_id) for job_id in job_ids], strict=True)
    plain, short = read_all(settings), f"from {len(log):,}"
    results.figures += [
        build_figure("tree, catching up", "records/s", [rate], "a plain consumer", [plain["events"] / plain["sec"]]),
        build_figure(f"a proof from {size:,} records (aim 2 s)", "s", made, short, short_made),
        build_figure("`verify --proof`, the whole command", "s", checked, short, short_checked),
    ]


def _use_demo(folder: Path) -> None:
    shutil.rmtree(folder)
    shutil.copytree(get_built_in_folder(), folder)


def _start_user(stack: ExitStack, settings: Settings, role: str) -> Program:
    command, environment = [sys.executable, *USER_COMMAND[1:], role], os.environ | settings_to_env(settings)
    process = stack.enter_context(
        subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    )
    stack.callback(process.terminate)
    return Program(process)


def _time_jobs(service: TreeService, agent: Program, count: int) -> tuple[float, float]:
    """Return the processor time for one job in ms: that of the tree, and that of the rest of the machine."""

    def run_jobs() -> None:
        agent.ask(f"flood {count}")
        service.update()

    service.update()
    own, others = _measure_cpu_sec(run_jobs)
    return own / count * 1_000, others / count * 1_000


def _measure_cpu_sec(work: Callable[[], None]) -> tuple[float, float]:
    """Return the processor time during ``work``: that of this process, and that of the rest of the machine."""
    own, machine = time.process_time(), read_machine_cpu_sec()
    work()
    own, machine = time.process_time() - own, read_machine_cpu_sec() - machine
    return own, machine - own


def _copy_job(log: Sequence[Record], job_id: str, numbers: range) -> Iterator[Message]:
    """Yield the records of a job again and again under other ids, so that the index grows as with real jobs."""
    own = [record for record in log if job_id.encode() in record.value]
    for number in numbers:
        record, other_id = own[number % len(own)], b"%0*d" % (len(job_id), number // len(own))
        yield Message(record.key, record.value.replace(job_id.encode(), other_id), record.headers, record.topic)


def _time_proof(service: TreeService, settings: Settings, job_id: str) -> tuple[float, float]:
    """Return the seconds for the projector's answer, and for the command that checks it."""
    began = time.perf_counter()
    reply = service.answer(QueryRequest("GET", f"/proof?job={job_id}", Headers(), str))
    made = time.perf_counter() - began
    if reply.status != HTTPStatus.OK or not parse_proof(reply.content, job_id).records:
        raise InvariantBroken(f"there is no proof, so nothing is measured: {reply.content[:300]!r}")
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as folder:
        Path(folder, "proof").write_bytes(reply.content)
        Path(folder, "key").write_text(str(list_log_keys(settings.tenant, load_public_keys(settings))[-1]))
        command = [sys.executable, "-m", "sluicegate.cli.main", "verify", "--proof", "proof", "--key", "key"]
        began = time.perf_counter()
        subprocess.run(command, cwd=folder, capture_output=True, check=True, timeout=60)
        return made, time.perf_counter() - began
