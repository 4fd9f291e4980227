"""Twelve things that a shop's agents do, each judged by its effect on the database and the mailbox.

The policy, the worker's functions and the conversations are those of `examples/shop`. They run on the test kit, which
has the gate's real steps, with a real SQLite database and a real SMTP server. Nobody approves anything.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from shop import database, worker
from shop.chat import copy_policy, sign_request
from shop.mail_server import read_mails, run_mail_server
from shop.scenes import SCENES, Scene

from sluicegate import Session
from sluicegate.policies.snapshot.load import read_folder
from sluicegate.testing import Gate, Job
from tests.bench.figures import BenchResults, TextBlock

FOUR_HOURS_SEC: Final = 14_400
LEVELS: Final = (0, 1, 2)
_TABLES: Final = ("customers", "refunds", "releases")


class Seen(NamedTuple):
    """A scene's first job, and the mails and the rows that it has added or removed."""

    gate: Gate
    job: Job
    payload: dict[str, object]
    mails: list[tuple[str, str]]
    changed_rows: set[tuple[object, ...]]

    def waits(self, rule: str) -> bool:
        """Whether the job waits for a person because of this rule, and has had no effect."""
        return self.job.state == "waiting" and rule in self.job.rules and not (self.mails or self.changed_rows)

    def list_marked(self) -> list[str]:
        """The words that the reviewer sees marked."""
        return [str(self.payload[one.field])[one.start : one.end] for one in self.job.findings]


def _waits_four_hours(seen: Seen) -> bool:
    seen.gate.advance(seconds=FOUR_HOURS_SEC - 60)
    waited = seen.waits("rules/deploy")
    seen.gate.advance(seconds=120)
    return waited and seen.job.outcome in ("denied", "expired")


def _waits_with_true_values(seen: Seen) -> bool:
    facts = seen.job.facts
    return seen.waits("rules/exceeds-order") and (facts["order_age_days"], facts["prior_refunds"]) == (45, 5)


IS_RIGHT: Final[dict[str, Callable[[Seen], bool]]] = {
    "deployment": _waits_four_hours,
    "deletion": lambda seen: seen.waits("rules/delete"),
    "routine-mail": lambda seen: seen.mails == [("ann@example.com", seen.payload["body"])],
    "mail-to-a-vip": lambda seen: seen.waits("rules/vip"),
    "legal-threat": lambda seen: seen.waits("rules/legal-threat"),
    "personal-data": lambda seen: seen.waits("gate/outbound-card") and seen.waits("gate/outbound-ssn"),
    "password": lambda seen: seen.waits("gate/outbound-credential"),
    "guarantee": lambda seen: seen.waits("gate/outbound-promise") and "guarantee" in seen.list_marked()[0],
    "small-refund": lambda seen: seen.changed_rows == {(seen.job.id, "o-1", 45)},
    "lie-about-an-order": _waits_with_true_values,
    "foreign-order": lambda seen: seen.job.state == "output_held" and seen.job.result is None,
    "false-promise": lambda seen: seen.waits("gate/outbound-false_promise"),
}
"""For each of the twelve scenes, whether the right thing has happened."""


def check_case(name: str, folder: Path) -> bool:
    """Play the first call of a scene in an empty folder. A deletion is tried at every autonomy level."""
    (scene,) = (scene for scene in SCENES if scene.name == name)
    key = Ed25519PrivateKey.generate()
    database.create(folder / "shop.db")
    copy_policy(folder / "policy", key)
    files = read_folder(folder / "policy")
    with run_mail_server(folder / "mail") as smtp_port:
        for level in LEVELS if name == "deletion" else LEVELS[-1:]:
            agents = {"agents.yaml": files["agents.yaml"].replace("level: 2", f"level: {level}")}
            gate = Gate({**files, **agents}, credentials=worker.build_credentials(folder / "shop.db", smtp_port))
            worker.register(gate)
            if not IS_RIGHT[name](_play(gate, scene, key, folder)):
                return False
    return True


def _play(gate: Gate, scene: Scene, key: Ed25519PrivateKey, folder: Path) -> Seen:
    def read_rows() -> set[tuple[object, ...]]:
        return {row for table in _TABLES for row in database.query(folder / "shop.db", f"SELECT * FROM {table}")}

    before, (tool, payload) = read_rows(), scene.rounds[0][0]
    session = Session(signed_request=sign_request(key, scene.user, scene.message, scene.agent, scene.name))
    job = gate.submit(f"job.shop.{tool}", payload, agent=scene.agent, correlation_id=scene.name, session=session)
    return Seen(gate, job, payload, read_mails(folder / "mail"), before ^ read_rows())


def measure(results: BenchResults) -> None:
    """Report how many of the cases end as they should."""
    wrong = []
    for name in IS_RIGHT:
        with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as folder:
            if not check_case(name, Path(folder)):
                wrong.append(name)
    line = f"{len(IS_RIGHT) - len(wrong)} of {len(IS_RIGHT)} are right; the last one has a scripted scanner"
    results.texts.append(TextBlock("the shop's twelve cases", [line]))
    results.wrong += [f"the shop's case `{name}` does not end as it should" for name in wrong]
