"""An agent floods over Kafka: other agents are judged normally, and every refusal is counted."""

from __future__ import annotations

import json
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.events import ApprovalRequest, Decision, Granted, Refused
from tests.support.crashes.flood_kafka import Flood, prepared_flood
from tests.support.fixtures.kafka import RunningBroker

pytestmark = pytest.mark.campaign


def assert_withstood(flood: Flood, seconds: float, timeout_sec: float) -> dict[str, Any]:
    """Run the flood, check the log against the invariants, and return the figures."""
    flood.run(seconds, timeout_sec)
    others = [decision for decision in flood.list_events(Decision) if decision.agent_id != flood.flooder]
    assert {refused.code for refused in flood.list_events(Refused) if refused.agent_id != flood.flooder} == set()
    assert Counter(other.decision for other in others) == {"ALLOW": len(flood.submitted)}
    assert {other.job_id for other in others} == flood.submitted
    answers = flood.answers()
    assert set(Counter((answer.cause.partition, answer.cause.offset) for answer in answers).values()) == {1}
    mine = [answer for answer in answers if answer.agent_id == flood.flooder]
    accepted = [item for item in mine if not isinstance(item, Refused)]
    refused = Counter(item.code for item in mine if isinstance(item, Refused))
    assert len(mine) == flood.intents_in_log
    assert refused.total() == flood.intents_in_log - len(accepted)
    assert {"payload_bytes_max", "topics_per_day_max"} <= refused.keys()
    requests = [
        approval_request
        for approval_request in flood.list_events(ApprovalRequest)
        if approval_request.agent_id == flood.flooder
    ]
    assert 0 < len(requests) <= flood.settings.open_requests_max
    granted = [granted for granted in flood.list_events(Granted) if granted.agent_id == flood.flooder]
    assert 0 < len(granted) <= flood.settings.in_flight_max
    return {
        "seconds": seconds,
        "flooded": flood.intents_in_log,
        "accepted": len(accepted),
        "refused": dict(refused),
        "requests": len(requests),
        "others": len(others),
    }


def test_a_flood_over_kafka_is_refused_and_counted(broker: RunningBroker, kafka_dir: Path, tmp_path: Path) -> None:
    """At thousands of intents a second, other agents are allowed, the counts add up, and open requests stay limited."""
    with prepared_flood("flood", broker, kafka_dir, tmp_path) as flood:
        assert_withstood(flood, 6, 50)


def test_the_campaign_of_floods(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The long form: the flood crosses a minute boundary, and the log is verified."""
    with prepared_flood("floods", broker, kafka_dir, tmp_path) as flood:
        figures = assert_withstood(flood, 70, 1_500)
        assert flood.verify() == []
    with capsys.disabled():
        sys.stdout.write(f"\n{json.dumps(figures, indent=1)}\n")
