"""A world with encryption whose steps postpone expensive records, and survive those that kill them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from sluicegate.schemas import events as ev
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.engines.isolated_memory import IsolatedEngine, ManualReaders
from tests.support.worlds.world import TENANT, World, policy_files

NOISY: Final = "deployer"
QUIET: Final = next(
    name
    for name in map("quiet-{}".format, range(99))
    if choose_partition(name.encode(), 3) == choose_partition(NOISY.encode(), 3)
)
"""An agent on the same partition."""
AGENTS: Final = [{"id": name, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}} for name in (NOISY, QUIET)]
FILES: Final = {
    "agents.yaml": json.dumps({"agents": AGENTS}),
    "reviewers.yaml": policy_files()["reviewers.yaml"],
    "actions.yaml": """
actions:
  - { topics: [job.shell], effects: { command: shell }, workspace: /srv/shop }
  - { topics: [job.read, job.pay], facts: { amount_usd: usd }, title: "For {usd}" }
""",
    "rules.yaml": """
rules:
  - { id: secrets, match: { topics: [job.shell], risk_tags: [secrets] }, decision: deny }
  - { id: pay, match: { topics: [job.pay] }, decision: require_approval }
  - { id: others, match: { topics: ["*"] }, decision: allow }
""",
}
EXPENSIVE: Final = json.dumps({"usd": 5, "command": "echo > a.py", "card": "4111 1111 1111 1111", "pad": [0] * 40_000})
"""A payload or an output that exceeds the budget."""


class IsolatedWorld(World):
    """Readers answer only in `answer_readings`."""

    def __init__(self, folder: Path, **files: str) -> None:
        folder.mkdir(exist_ok=True)
        self._store = KeyStore(folder / "keystore.db", make=True)
        self.keys = StoreKeyring(self._store, may_create=True)
        super().__init__(FILES | {f"{name}.yaml": text for name, text in files.items()}, sealing=AES_256_GCM)
        self.readers = ManualReaders()
        self.isolated = [IsolatedEngine(engine, self.readers, folder) for engine in self.engines]
        self.engines = [*self.isolated]

    def answer_readings(self, **options: Any) -> None:
        """Let the readers answer until nothing waits for them. The options are those of `ManualReaders.answer`."""
        assert self.readers.waiting
        while self.readers.waiting:
            self.readers.answer(**options)
            self.run()

    def begin(self, job_id: str, agent: str = NOISY) -> ev.Grant:
        """Submit an allowed job, and start it."""
        self.submit(job_id, "job.read", b'{"usd": 1}', agent)
        self.start(grant := self.grants(job_id)[-1])
        return grant

    def erase(self, job_id: str) -> None:
        self.command("erase", f"job:{job_id}", reason="asked to")
        self._store.erase_job(TENANT, NOISY, job_id, "asked to", self.operator.key_id)
        self.keys = StoreKeyring(self._store, may_create=True)

    def list_decided(self) -> list[str]:
        return [event.job_id for event in self.events("job.decisions", ev.Decision)]

    def list_outcomes(self) -> dict[str, str]:
        return {event.job_id: event.outcome for event in self.events("job.decisions", ev.Closed)}
