"""A shop that encrypts, in which an agent makes several calls in the conversation `chat`, for tests of traces."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from sluicegate.schemas.key_ids import job_key
from tests.support.worlds.finance_world import Json, staff
from tests.support.worlds.lookup_world import GOOD, RULES, LookupWorld, rule
from tests.support.worlds.user_world import UserWorld
from tests.support.worlds.world import TENANT
from tests.support.worlds.world_traces import WorldTraces

READ: Final = "job.shop.read"
HR: Final = "job.hr.read"
IBAN: Final = "DE89370400440532013000"
ALLOW_REST: Final = rule("rest", "allow", topic="job.*")
TEAMS: Final = {"clerks": ["carl", "cleo"], "managers": ["mona", "cleo"], "compliance": ["tess"]}


class CaseWorld(LookupWorld, UserWorld):  # type: ignore[misc]  # `answer` and `pay` are those of the first
    """Clerks decide large refunds, and everything else is allowed. Cleo is also a manager, and Tess reads all."""

    def __init__(self, folder: Path, first_rules: Sequence[Json] = (), **documents: Any) -> None:
        reviewers = staff(TEAMS, tess={"roles": ["compliance"]}) | {"read_all_roles": ["compliance"]}
        rules = [*first_rules, *RULES, ALLOW_REST]
        super().__init__(folder, **{"rules": rules, "reviewers": reviewers} | documents)
        self.traces = WorldTraces(self, folder)

    def make_call(
        self, topic: str, payload: Json, result: Any, words: str = "", context: Any = None, **fields: Any
    ) -> str:
        """Submit a job with the user's ``words``, and run it unless ``result`` is None."""
        job_id = self.new_id("job")
        key_id = job_key(TENANT, fields.get("agent", "deployer"), self.log.clock_ms, job_id).text
        for name, value in (("session", words and {"request": words}), ("context", context)):
            if value:
                fields[name] = self.keys.seal(json.dumps(value).encode(), bytes(16), key_id, name)
        self.submit(job_id, topic, json.dumps(payload).encode(), confidence=1.0, **{"correlation_id": "chat"} | fields)
        if result is not None:
            self.work(job_id, result)
        return job_id

    def work(self, job_id: str, result: Any) -> None:
        self.start(grant := self.grants(job_id)[-1])
        self.finish(grant, json.dumps(result).encode())

    def hold(self, **fields: Any) -> str:
        """Submit a refund that waits for the clerks."""
        return self.refund(GOOD | {"amount_usd": 500}, **{"correlation_id": "chat"} | fields)
