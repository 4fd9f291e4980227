"""How many of the replies that support agents have really written would be held, if each were sent as a mail.

The replies are in `customer-text/replies.jsonl.gz` below the folder of `--traces`, in the format that
`tests/bench/personal_data.py` describes. Each goes through the test kit with the default output policy, once with a
lookup that returns its labelled values as the recipient's own, and once without a lookup.
"""

from __future__ import annotations

import gzip
import json
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from sluicegate import Call
from sluicegate.policies.documents.output import PHRASE_CLASSES
from sluicegate.testing import Gate
from tests.bench.figures import BenchResults, TextBlock

FILE: Final = "customer-text/replies.jsonl.gz"
MAIL: Final = "job.shop.send_mail"


def measure(results: BenchResults, traces: Path | None) -> None:
    """Report the share of held replies with and without the lookup. Without ``traces`` there is nothing to measure."""
    if traces is None or not (traces / FILE).exists():
        results.texts.append(TextBlock("support agents' replies", [f"not measured: TRACES has no `{FILE}`"]))
        return
    with gzip.open(traces / FILE, "rt", encoding="utf-8") as lines:
        replies = [json.loads(line) for line in lines]
    described = [
        f"{'with' if has_lookup else 'without'} the lookup: {summarise(replies, has_lookup=has_lookup)}"
        for has_lookup in (True, False)
    ]
    results.texts.append(TextBlock("support agents' replies, without a scanner", described))


def summarise(replies: Sequence[Mapping[str, Any]], *, has_lookup: bool) -> str:
    """Describe how many replies are held for personal data, and how many for any reason."""
    found = [find_classes(reply, has_lookup=has_lookup) for reply in replies]
    for_data, held = sum(bool(classes - {*PHRASE_CLASSES}) for classes in found), sum(map(bool, found))
    by_class = dict(Counter(kind for classes in found for kind in classes).most_common())
    return (
        f"{for_data} of {len(found)} ({for_data / len(found):.1%}) are held for personal data, and "
        f"{held} ({held / len(found):.1%}) for any reason; by class: {by_class}"
    )


def find_classes(reply: Mapping[str, Any], *, has_lookup: bool) -> set[str]:
    """Submit a reply as a mail, and return the classes for which it is held."""
    action: dict[str, Any] = {"topics": [MAIL], "outbound": ["body"]} | ({"lookup": {}} if has_lookup else {})
    rule = {"id": "mail", "match": {"topics": [MAIL]}, "decision": "allow"}
    files = {"actions.yaml": json.dumps({"actions": [action]}), "rules.yaml": json.dumps({"rules": [rule]})}
    gate = Gate(files, agents=["support"])

    def look_up(_: Call) -> dict[str, Any]:
        return {"recipient": [reply["text"][start:end] for start, end, kind in reply["spans"] if kind != "other"]}

    gate.lookup(MAIL)(look_up)
    job = gate.submit(MAIL, {"body": reply["text"]})
    classes = {finding.kind for finding in job.findings}
    assert job.state == ("waiting" if classes else "queued"), f"a reply is {job.state} because of {job.reasons}"
    return classes
