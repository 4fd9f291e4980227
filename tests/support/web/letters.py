"""A letter with a promise, which a reviewer may edit, in the web UI without Kafka."""

from __future__ import annotations

from sluicegate.schemas.events import TextFinding
from tests.support.web.lookup_requests import with_letters
from tests.support.web.web_world import WebUi

BODY = "Dear Ann,\n\nI am sorry that your lamp is late. We guarantee delivery by Friday.\n\nKind regards,\nThe shop"
EDITED = BODY.replace("guarantee", "expect")


def ask_about_letter(world: WebUi) -> None:
    """Open the request `r1`."""
    world.policy = with_letters("job.shop.mail")
    start = BODY.index("We guarantee")
    world.desk.ask(
        "r1",
        {"to": "ann@example.com", "subject": "Your order A-17", "body": BODY},
        topic="job.shop.mail",
        agent_id="supporter",
        reason="Found in the outbound text: promise",
        editable=["body", "subject"],
        findings=[TextFinding(kind="promise", field="body", start=start, end=start + 12)],
    )
