"""Send the events of a coding agent without starting the program, and read what the log says about its calls."""

from __future__ import annotations

from contextlib import closing
from typing import Any

from sluicegate.coding_agents.common.hook_script import PATH
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Result
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from tests.support.fixtures.api import ApiTenant


def send_event(site: ApiTenant, agent: str, name: str, body: dict[str, Any]) -> Any:
    """Return what the hook would print. The workspace is `/p`."""
    headers = {"Sluicegate-Agent": agent, "Sluicegate-Event": name, "Sluicegate-Workspace": "/p"}
    answer = site.http.post(f"{PATH}event", json=body, headers=headers | {"Sluicegate-Wait-Sec": "1"})
    return answer.raise_for_status().json()["sluicegate"]


def list_outcomes(site: ApiTenant) -> list[str]:
    """Return `succeeded`, `failed` or `interrupted` for each result of the conversation that has reported last."""
    codec = Codec(get_registry(""))
    with closing(Tail(site.settings, AUDITOR_LOGIN, ("job.results",), start="beginning", once=True)) as tail:
        events = [codec.decode(record.value) for record in tail.read_before(tail.ends())]
    results = [one for one in events if isinstance(one, Result) and one.agent_id == "bot"]
    results = [one for one in results if one.job_id.startswith("hook-")]
    session = results[-1].job_id.split("-")[1]
    names = {(True, False): "succeeded", (False, False): "failed", (False, True): "interrupted"}
    return [names[one.succeeded, one.interrupted] for one in results if session in one.job_id]
