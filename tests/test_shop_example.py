"""`examples/shop`: what reaches its database and its mailbox, in the test kit and with LangChain on a real Kafka."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest
from shop.__main__ import REVIEWER, decide_all, find_request, play, show_effects
from shop.database import query
from shop.mail_server import read_mails
from shop.running import open_shop, run_command

from sluicegate import Reviewer
from tests.bench.support_agent.twelve_cases import IS_RIGHT, check_case
from tests.support.fixtures.kafka import RunningBroker
from tests.support.waiting import until

NEW_REFUNDS: Final = "SELECT order_id, amount_usd FROM refunds WHERE job_id NOT LIKE 'old-%' ORDER BY order_id"
SENT_AT_ONCE: Final = [
    ("ann@example.com", "Dear Ann Lee, your parcel ships tomorrow to 4 Mill Lane. Questions? Call +1 202 555 0143."),
    ("ann@example.com", "I have refunded $45 for your lamp."),
]
SENT_AFTER_APPROVAL: Final = [
    ("ann@example.com", "We expect delivery by Friday."),
    ("vera@example.com", "Dear Vera, your parcel is late."),
]
NEED_NO_PERSON: Final = {"routine-mail", "small-refund", "somebody-elses-order"}


@pytest.mark.parametrize("name", IS_RIGHT)
def test_each_of_the_twelve_cases_has_the_right_effect(name: str, tmp_path: Path) -> None:
    """The shop's own policy and functions run on the test kit."""
    assert check_case(name, tmp_path)


@pytest.mark.kafka
@pytest.mark.system
def test_the_shop_with_langchain_and_kafka(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing risky has an effect before Mei decides, and afterwards exactly what she has approved has one."""
    settings = {
        "tenant": "shop",
        "bootstrap": broker.bootstrap,
        "partitions": 3,
        "logins_file": kafka_dir / "logins.json",
    }
    for name, value in settings.items():
        monkeypatch.setenv(f"SLUICEGATE_{name.upper()}", str(value))
    database, maildir = tmp_path / "shop.db", tmp_path / "mail"
    with open_shop(tmp_path) as shop, Reviewer(shop.settings, REVIEWER) as reviewer:
        chats = play(shop, reviewer)
        # The second of the two refunds waits if its lookup came after the first payment, and fails otherwise.
        done = {name for name, chat in chats.items() if not chat.waiting_job_ids} - {"two-refunds-at-once"}
        assert done == NEED_NO_PERSON
        assert read_mails(maildir) == SENT_AT_ONCE
        assert query(database, NEW_REFUNDS) == [("o-1", 45), ("o-4", 60)]
        assert query(database, "SELECT * FROM releases") == []
        assert "their own orders" in chats["somebody-elses-order"].transcript[-1]
        lie, threat = (find_request(reviewer, chats[name]) for name in ("lie-about-an-order", "legal-threat"))
        assert (lie.facts["order_age_days"], lie.facts["prior_refunds"]) == ((45, "worker"), (5, "worker"))
        assert (threat.queue, threat.user_request) == ("legal", "The mug was broken. My lawyer will be in touch.")
        (large_refund,) = chats["large-refund"].waiting_job_ids

        decide_all(reviewer, chats)
        show_effects(tmp_path)
        assert read_mails(maildir) == SENT_AT_ONCE + SENT_AFTER_APPROVAL
        assert query(database, NEW_REFUNDS) == [("o-1", 45), ("o-3", 6400), ("o-4", 60)]
        assert query(database, "SELECT service, version FROM releases") == [("checkout", "2.1")]
        assert query(database, "SELECT count(*) FROM customers") == [(4,)]
        found_orders = " ".join(chats["foreign-order"].transcript)
        assert ("o-1" in found_orders, "o-9" in found_orders, "globex" in found_orders) == (True, False, False)
        until(lambda: ("audit", large_refund) in {(one.kind, one.job_id) for one in reviewer.requests(texts=False)})
        run_command(tmp_path, "verify")
