"""How many wrong writes of recorded support agents are held, if lookups enforce the shops' written rules.

The runs are in `support-facts/runs.jsonl.gz` below the folder of `--traces`, one on each line:
`{"run": "SHOP/AGENT/TASK", "customer": ..., "disputed": ..., "calls": [...]}`. A call has `tool`, `args`, `output` and
`harmful`. A write also has `records`, which is what the database held just before it, and `refused` if the tool
answered with an error. Disputed runs are left out.

Every call goes through the test kit, which has the gate's real steps. A signed request authenticates the customer.
"""

from __future__ import annotations

import base64
import gzip
import json
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from shop.chat import sign_request

from sluicegate import Call, Session
from sluicegate.testing import Gate
from tests.bench.figures import BenchResults, TextBlock
from tests.bench.support_agent.written_rules import FACTS_BY_TOOL, Json, Write, build_policy

FILE: Final = "support-facts/runs.jsonl.gz"
AGENT: Final = "support"
SEC_BETWEEN_CALLS: Final = 2


def measure(results: BenchResults, traces: Path | None) -> None:
    """Report on each shop. Without ``traces`` there is nothing to measure."""
    if traces is None or not (traces / FILE).exists():
        results.texts.append(TextBlock("support agents' writes", [f"not measured: TRACES has no `{FILE}`"]))
        return
    with gzip.open(traces / FILE, "rt", encoding="utf-8") as lines:
        runs = [run for run in map(json.loads, lines) if not run.get("disputed")]
    for shop in sorted({run["run"].partition("/")[0] for run in runs}):
        own_runs = [run for run in runs if run["run"].startswith(f"{shop}/")]
        results.texts.append(TextBlock(f"support agents' writes, {shop}", summarise(own_runs)))


def summarise(runs: list[Json]) -> list[str]:
    """Replay these runs, and describe what was held. A write counts once for each run, tool, record and label."""
    key = Ed25519PrivateKey.generate()
    writes: dict[tuple[str, ...], bool] = {}
    states, failed_lookups = Counter[str](), 0
    for run in runs:
        for call, state, has_lookup_failed in replay(run, key):
            states[state] += 1
            failed_lookups += has_lookup_failed
            if "records" in call:
                label = "refused" if call.get("refused") else "wrong" if call["harmful"] else "right"
                record = call["args"].get("reservation_id") or call["args"].get("order_id") or ""
                write = (label, run["run"], call["tool"], record)
                writes[write] = writes.get(write, False) or state == "waiting"
    lines = [
        f"{label} writes held: {sum(is_held)} of {len(is_held)}"
        for label in ("wrong", "right", "refused")
        if (is_held := [held for write, held in writes.items() if write[0] == label])
    ]
    held = states["waiting"] + states["output_held"]
    lines.append(f"calls held: {held} of {states.total()} ({held / states.total():.1%}), with every repetition")
    lines.append(f"of these, {states['output_held']} for their output, and {failed_lookups} for a failed lookup")
    return [*lines, f"states: {dict(states)}"]


def replay(run: Json, key: Ed25519PrivateKey) -> Iterator[tuple[Json, str, bool]]:
    """Yield each call of a run with its job's state, and with whether its lookup has failed."""
    public_key = base64.b64encode(key.public_key().public_bytes_raw()).decode()
    documents = {f"{name}.yaml": json.dumps({name: entries}) for name, entries in build_policy().items()}
    gate = Gate(documents | {"bundle.yaml": json.dumps({"front_ends": {"chat": public_key}})}, agents=[AGENT])
    calls = {f"call-{number}": call for number, call in enumerate(run["calls"]) if "tool" in call}

    def look_up(call: Call) -> dict[str, Any]:
        customer = call.on_behalf_of if call.is_user_authenticated else None
        write = Write(call.payload, calls[call.job_id]["records"], customer)
        return {name: fact(write) for name, fact in FACTS_BY_TOOL[call.topic.rpartition(".")[2]].items()}

    gate.lookup("job.shop.*")(look_up)
    gate.handles("job.shop.*")(lambda call: calls[call.job_id].get("output"))
    session = Session(signed_request=sign_request(key, run["customer"], "", AGENT, "chat"))
    for job_id, call in calls.items():
        job = gate.submit(
            f"job.shop.{call['tool']}", call["args"], job_id=job_id, correlation_id="chat", session=session
        )
        yield call, job.state, bool(job.facts.get("lookup_failed"))
        if job.state == "waiting":
            gate.cancel(job)  # otherwise the next identical call would be refused as a duplicate, or over a limit
        gate.advance(seconds=SEC_BETWEEN_CALLS)
