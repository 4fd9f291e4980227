"""An enrolled ticket system says which person decided, and in which ticket."""

from __future__ import annotations

import base64
import json
from typing import Final

import pytest

from sluicegate.schemas.events import MemberEnrolled, MemberRevoked, Refused, Threshold, VerdictAccepted
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.worlds.desk_world import CONTRACT, RULE, contract_with, people
from tests.support.worlds.key_access import KeyAccess
from tests.support.worlds.login_world import FIRST_OPERATOR, LoginWorld, make_web_signer

MEMBER: Final = "jira-1a2b3c"


class TicketWorld(LoginWorld):
    """People act through the ticket system `jira`, which may speak for ann, bob and eva."""

    def __init__(self) -> None:
        document = {**people(), "ticket_systems": {"jira": {"people": ["ann", "bob", "eva"]}}}
        super().__init__(document)
        self.activate({"contract.json": json.dumps(contract_with(CONTRACT, sampled_second_review_rate=0))})
        who = {"role": "tickets", "name": "jira", "public_key": base64.b64encode(self.signer("").public()).decode()}
        event = MemberEnrolled(command_id=MEMBER, member_id=MEMBER, **who, consent=b"", by=ROOT_OPERATOR)
        assert self.control(FIRST_OPERATOR, event) is None

    def signer(self, person: str) -> Ed25519Signer:
        return make_web_signer(f"person/{person}", MEMBER)


@pytest.fixture
def desk() -> TicketWorld:
    return TicketWorld()


def test_the_log_names_person_system_and_ticket(desk: TicketWorld) -> None:
    """Two people are needed, so one does not count twice, whatever the ticket."""
    desk.open_request(thresholds=[Threshold(layer=RULE.layer, rule=RULE.id, approve=2)])
    assert desk.send_handling("look", "r1", "ann", whole=True) is None
    assert desk.send_verdict("r1", "approve", "ann", ticket="OPS-1", shown_whole=True) is None
    accepted = desk.last("approval.events", VerdictAccepted)
    assert (accepted.approver_id, accepted.ticket_system, accepted.ticket) == ("ann", "jira", "OPS-1")
    assert (desk.send_verdict("r1", "approve", "ann", ticket="OPS-2"), desk.outcome()) == ("already_voted", None)
    assert (desk.send_verdict("r1", "approve", "bob", ticket="OPS-1"), desk.outcome()) == (None, "approved")


@pytest.mark.parametrize(
    ("person", "ticket", "code", "says"),
    [
        ("cleo", "OPS-1", "wrong_signer", "the ticket system `jira` may not speak for `cleo`"),
        ("nobody", "OPS-1", "wrong_signer", "may not speak for `nobody`"),
        ("bob", "OPS-1", "own_agent", "your own job"),
        ("eva", "OPS-1", "not_in_queue", "do not serve"),
        ("ann", None, "incomplete", "needs `ticket`"),
        ("ann", "the CFO agrees", "incomplete", "without blanks"),
    ],
)
def test_a_refusal_says_why_and_the_request_stays_open(
    desk: TicketWorld, person: str, ticket: str | None, code: str, says: str
) -> None:
    """The policy's list, the owner's ban and the queues all hold."""
    desk.open_request(agent_owner="bob")
    assert desk.send_verdict("r1", "approve", person, ticket=ticket) == code
    assert says in desk.last("approval.events", Refused).message
    assert (desk.send_verdict("r1", "deny", "ann", ticket="OPS-1"), desk.outcome()) == (None, "denied")


def test_it_can_do_nothing_else_in_somebodys_name(desk: TicketWorld) -> None:
    """A delegation would let it decide for people who are not on its list."""
    desk.open_request()
    assert desk.duty("delegate", "cleo", by="eva", to="ann", until_ms=desk.log.clock_ms + 1_000) == "wrong_signer"
    assert desk.send_handling("claim", "r1", "ann") == "wrong_signer"


def test_a_revoked_one_speaks_for_nobody(desk: TicketWorld) -> None:
    """Its key is unknown from then on."""
    desk.open_request()
    revoked = MemberRevoked(command_id="end", member_id=MEMBER, reason="stolen", by=ROOT_OPERATOR)
    assert desk.control(FIRST_OPERATOR, revoked) is None
    desk.log.advance(1)
    assert desk.send_verdict("r1", "approve", "ann", ticket="OPS-1") == "unknown_key"


def test_it_reads_only_what_its_people_may_decide(desk: TicketWorld) -> None:
    """Naming an auditor gives it nothing."""
    document = {**people(), "ticket_systems": {"jira": {"people": ["ann", "eva"]}}}
    next(person for person in document["people"] if person["id"] == "eva")["roles"] = ["auditor"]
    desk.change(document)
    desk.open_request()
    signers = (f"ann#{MEMBER}", f"eva#{MEMBER}", "eva")
    assert [KeyAccess(desk).may_read(signer, "r1") for signer in signers] == [True, False, True]
