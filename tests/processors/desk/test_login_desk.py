from __future__ import annotations

import json
from collections.abc import Callable
from functools import reduce
from typing import Any

import msgspec
import pytest

from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.processors.desk import logins
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import Command, LoginAccepted, LoginChecked, MemberRevoked, Threshold
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.topics import COMMANDS, LOGINS, MESSAGE_BYTES_MAX, SNAPSHOTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.logins import LOGIN_RETENTION_MS, Names, seal_names
from sluicegate.streams.control.state import IGNORE_UNKNOWN, ControlState
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.worlds.desk_world import SIGNERS
from tests.support.worlds.login_world import FIRST_OPERATOR, MEMBER, LoginWorld, make_web_signer, reviewers
from tests.support.worlds.world import CODEC, TENANT

VALID_MS = 8 * 3_600_000
WEEK_SEC = 7 * 86_400
TWO = [Threshold(layer="safety", rule="hold", approve=2, deny=1, groups=[])]
TWO_TREASURERS = [Threshold(layer="safety", rule="hold", approve=2, deny=1, groups=["treasurer"])]
Edit = Callable[[dict[str, Any]], object]


def test_a_group_gives_its_queues_and_no_others() -> None:
    """The desk decides by the groups in the log, whatever the web UI signs."""
    company = LoginWorld()
    company.open_request(queue="finance-approvers")
    assert company.send_verdict("r1", "approve", "u-new") == "unknown_key"
    for groups, code in (
        (["finance-approvers", "lead"], "unknown_key"),
        (["ops"], "not_in_queue"),
        (["audit", "treasury"], "only_reads"),
        (["treasury"], None),
    ):
        assert company.log_in("u-new", *groups) is None
        assert company.send_verdict("r1", "approve", "u-new") == code
    assert company.outcome() == "approved"


def test_a_replayed_login_does_not_restore_a_lost_group() -> None:
    """After leaving the group, the person's approval of an open request no longer counts either."""
    company = LoginWorld()
    company.open_request(thresholds=TWO_TREASURERS)
    company.log_in("u-1", "treasury")
    then_ms = company.log.clock_ms
    assert company.send_verdict("r1", "approve", "u-1") is None
    company.log_in("u-1", "ops")
    assert company.log_in("u-1", "treasury", checked_at_ms=then_ms) == "repeated"
    company.log_in("u-2", "treasury")
    assert (company.send_verdict("r1", "approve", "u-2"), company.outcome()) == (None, None)


def test_a_login_expires_at_the_desk_but_an_approval_stays() -> None:
    """After `valid_sec` neither the web UI, nor the person's own key, nor a deputy can use their groups."""
    company = LoginWorld()
    for request in ("r1", "r2"):
        company.open_request(request, thresholds=TWO_TREASURERS, due_sec=WEEK_SEC)
    company.log_in("u-ann", "treasury")
    assert company.send_verdict("r1", "approve", "ann") is None
    assert company.duty("delegate", "ann", to="bob", until_ms=company.log.clock_ms + 2 * VALID_MS) is None
    assert company.send_handling("claim", "r2", "bob") is None
    company.log.advance(VALID_MS)
    company.log_in("u-2", "treasury")
    assert (company.send_verdict("r1", "approve", "u-2"), company.outcome()) == (None, "approved")
    assert (
        company.send_verdict("r2", "approve", "ann") == company.send_handling("claim", "r2", "ann") == "login_expired"
    )
    assert company.send_verdict("r2", "approve", "bob") == "not_in_queue"
    company.own_keys = True
    assert company.send_verdict("r2", "approve", "ann") == "login_expired"


@pytest.mark.parametrize(("due_sec", "outcome"), [(60, "approved"), (WEEK_SEC, "expired")])
def test_a_timeout_approves_only_if_somebody_could_have_answered(due_sec: int, outcome: str) -> None:
    """Somebody whose login has expired may have left."""
    document = reviewers()
    document["queues"]["ops-approvers"] = {}
    company = LoginWorld(document)
    company.log_in("u-1", "ops")
    company.open_request(on_timeout="approve", tier="low", due_sec=due_sec)
    company.advance(due_sec)
    assert company.outcome() == outcome


def test_one_person_counts_as_one_approver() -> None:
    """They do not count twice by web UI and own key, by id and subject, or by being listed between two approvals."""
    company = LoginWorld()
    company.open_request(thresholds=TWO)
    company.open_request("r2", thresholds=TWO)
    company.log_in("u-ann", "ops")
    company.log_in("u-1", "ops")
    assert company.send_verdict("r1", "approve", "ann") is company.send_verdict("r2", "approve", "u-1") is None
    assert company.send_verdict("r1", "approve", "u-ann") == "unknown_key"
    document = reviewers()
    document["people"].append({"id": "gus", "name": "Gus", "subject": "u-1"})
    company.change(document)
    assert (company.send_verdict("r2", "approve", "gus"), company.outcome("r2")) == (None, None)
    company.own_keys = True
    assert company.send_verdict("r1", "approve", "ann") == "already_voted"


def test_nobody_approves_their_own_job_under_any_of_their_names() -> None:
    """An agent may name its user by id, subject or e-mail address."""
    company = LoginWorld()
    company.log_in("u-ann", "ops", aliases=["ann@example.com"])
    for number, own in enumerate(
        ({"agent_owner": "ann"}, {"on_behalf_of": "u-ann"}, {"on_behalf_of": "ann@example.com"})
    ):
        company.open_request(f"r{number}", **own)
        assert company.send_verdict(f"r{number}", "approve", "ann") == "own_agent"


def test_a_web_ui_signs_only_for_the_people_that_the_policy_allows() -> None:
    """`all` leaves out people with an account, and a subject that is spelled like an id is not that person."""
    company = LoginWorld()
    company.open_request()
    company.log_in("cleo", "ops")
    company.log_in("none", "ops")
    assert [company.send_handling("look", "r1", item) for item in ("ann", "bob", "cleo")] == [
        "unknown_key",
        None,
        "unknown_key",
    ]
    company.log_in("u-ann")
    company.change(reviewers(people="all", oidc=False))
    assert [company.send_handling("look", "r1", item) for item in ("ann", "none", "cleo")] == [
        "unknown_key",
        "unknown_key",
        None,
    ]


def test_only_a_listed_web_ui_reports_logins_and_revoking_it_ends_them() -> None:
    """Another web UI, an operator or a person is refused. So is a login of another provider or from the future."""
    company = LoginWorld()
    company.enrol("other-1")
    for by in (make_web_signer("web/web", "other-1"), make_web_signer("person/bob"), FIRST_OPERATOR, SIGNERS["bob"]):
        assert company.log_in("u-1", "ops", by=by) in ("wrong_signer", "unknown_key")
    assert company.log_in("u-1", "ops", issuer="https://evil.example") == "wrong_signer"
    assert company.log_in("u-1", "ops", checked_at_ms=company.log.clock_ms + VALID_MS) == "ahead"
    assert company.log_in("u-1", "ops", name="x" * 9_000) == "malformed"
    company.log_in("auth0|1#2", "ops")
    assert [person[:5] for person in company.terms().accounts] == ["oidc-"]
    company.control(FIRST_OPERATOR, MemberRevoked(command_id="r", member_id=MEMBER, by=FIRST_OPERATOR.key_id))
    assert company.terms().accounts == {}
    assert company.log_in("u-1", "ops") == "unknown_key"


def test_verify_replays_the_groups_from_the_log() -> None:
    """If the login record is changed to other groups, `verify` reports a fault."""
    company = LoginWorld(agents="agents: [{ id: deployer, owner: ann, version: '1', key: { kind: hmac } }]")
    company.log_in("u-1", "ops")
    company.submit("j1", "job.crm.update")
    company.run()
    company.send(company.signer("u-1"), company.verdict("j1", "approve", "u-1"))
    company.run()
    company.log_in("u-1")
    assert company.grants("j1")
    assert company.verify().faults == []
    member, nobody = company.log.records("approval.verdicts")[::2]
    other = msgspec.structs.replace(member, value=nobody.value, headers=nobody.headers)
    assert company.verify([other if record == member else record for record in company.records()]).faults


def test_no_topic_shows_a_name_or_an_address() -> None:
    """A login adds nothing to `control.commands`, and only holders of the key read its names."""
    company = LoginWorld()
    commands = len(company.log.records(COMMANDS))
    assert company.log_in("u-1", "ops", name="Noor Haddad", aliases=["noor@example.com"]) is None
    assert len(company.log.records(COMMANDS)) == commands
    assert not [record for record in company.records() if b"noor" in (record.key + record.value).lower()]
    account = company.terms().accounts["u-1"]
    assert (account.name, account.aliases) == ("Noor Haddad", ("noor@example.com",))


def test_a_login_that_the_desk_cannot_check_in_full_is_refused() -> None:
    """Unreadable names would hide whose job it is. A replay under another record key would bypass the replay check."""
    company = LoginWorld()
    assert company.log_in("u-1", "ops", names=seal_names(b"x" * 32, Names(), "id")) == "malformed"
    company.log_in("u-1", "ops")
    first = company.last("approval.verdicts", LoginChecked)
    company.log_in("u-1")
    assert company.report(first, key="other") == "misrouted"
    assert company.report(first) == "repeated"
    assert company.terms().accounts == {}


def test_readers_believe_only_new_logins_that_the_desk_has_signed() -> None:
    """The desk's Kafka password is not enough to forge a login or replay an old one."""
    company = LoginWorld()
    company.log_in("u-1", "ops")
    (old,) = company.log.records(LOGINS)
    forged = msgspec.structs.replace(company.last(LOGINS, LoginAccepted), seq=99)
    company.log_in("u-1")
    company.write_unsigned(LOGINS, "desk", forged)
    for signer in (
        make_web_signer("web/web"),
        make_web_signer("desk/desk"),
        FIRST_OPERATOR,
        Ed25519Signer("desk/desk", b"x" * 32),
    ):
        company.signed(signer, LOGINS, "desk", forged)
    company.log.append(OutputRecord(LOGINS, old.key, old.value, old.headers))
    assert company.terms().accounts == {}


def test_the_desk_forgets_a_login_after_30_days() -> None:
    """Its state does not grow with the people who have ever logged in."""
    company = LoginWorld()
    company.log_in("u-1", "ops")
    company.log.advance(LOGIN_RETENTION_MS)
    company.log_in("u-2", "ops")
    company.open_request()
    assert [company.send_handling("look", "r1", person) for person in ("u-1", "u-2")] == ["unknown_key", None]
    assert list(company.terms().accounts) == ["u-2"]


def command(
    company: LoginWorld, kind: Any, by: str = "person/bob", *, own: bool = False, **overrides: Any
) -> str | None:
    event = Command(command_id=company.new_id("c"), kind=kind, scope="everything", reason="because", by=by, **overrides)
    return company.control(SIGNERS["bob"] if own else make_web_signer(by), event)


def test_a_web_ui_never_signs_off_and_an_operator_alone_cannot_authorise_it() -> None:
    """If policies need a sign-off, a web UI must be listed by member id, because its name could be enrolled again."""
    company = LoginWorld(reviewers(may_pause=True), bundle="sign_off: { people: 1 }")
    assert company.log_in("u-1", "ops") == "wrong_signer"
    for page in ({"may_pause": True}, {"may_pause": True, "people": "all"}):
        company.change({**reviewers(), "pages": {MEMBER: reviewers(**page)["pages"]["page"]}})
        proposed = company.state().proposed
        assert proposed is not None
        about: dict[str, Any] = {"ref": proposed.command_id, "policy_digest": proposed.snapshot.digest}
        for kind in ("sign_off", "break_glass", "activate", "set_level", "erase"):
            assert {command(company, kind, by, **about) for by in ("person/bob", "web/web")} == {"unknown_key"}
        assert command(company, "sign_off", own=True, **about) is None
        assert company.log_in("u-1", "ops") is None


def test_a_web_ui_pauses_only_with_may_pause_and_workers_agree() -> None:
    """Workers compile no policy, and must still know every pause."""
    company = LoginWorld()
    assert command(company, "pause") == "unknown_key"
    company.change(reviewers(may_pause=True))
    assert command(company, "pause", own=True) == "wrong_signer"
    assert [command(company, word) for word in ("pause", "resume", "stop")] == [None] * 3
    company.change(reviewers(may_pause=False))
    assert command(company, "resume") == "unknown_key"
    records = [*company.log.records(SNAPSHOTS), *company.log.records(COMMANDS)]
    worker = reduce(ControlFold(CODEC, TENANT, company.trusted), records, ControlState())
    assert worker.pauses == company.state().pauses == ("everything",)


def bundle(edit: Edit = id, **files: str) -> Bundle:
    document = reviewers()
    edit(document)
    return parse_bundle({"reviewers.yaml": json.dumps(document), **{f"{name}.yaml": files[name] for name in files}})


@pytest.mark.parametrize(
    ("edit", "expected"),
    [
        (lambda it: it["people"][1].pop("subject"), "could log in as a second person"),
        (lambda it: it["people"][2].update(subject="u-ann"), "same `subject`"),
        (lambda it: it["people"][0].update(login_sha256="a" * 64), "outlive their account"),
        (lambda it: it["pages"]["page"].update(people=["ann"]), "logs in at the provider"),
        (lambda it: it["oidc"].update(subject_claim="email"), "people can change their `email`"),
        (lambda it: it["oidc"].update(issuer="http://localhost.evil.example"), "not an `https://`"),
        (lambda it: it["oidc"].update(valid_sec=600), "could expire before"),
        (lambda it: it["oidc"]["groups"]["ops"].update(queues=["opps"]), "no queue `opps`"),
        (lambda it: it.pop("oidc"), "there is no provider"),
    ],
)
def test_an_unsafe_login_is_a_fault_of_the_policy(edit: Edit, expected: str) -> None:
    """It is found before it is published."""
    with pytest.raises(SluicegateError, match=expected):
        bundle(edit)


def test_groups_staff_rules_but_give_no_sign_off_and_owners_must_be_listed() -> None:
    """A group's size is unknown, so any threshold is accepted. An owner without a subject would not be recognised."""
    rule = "decision: require_approval, thresholds: [{ approve: 3, from: [treasurer] }]"
    bundle(safety=f"rules: [{{ id: r, match: {{ topics: ['*'] }}, {rule} }}]")
    with pytest.raises(SluicegateError, match="has the role `treasurer`"):
        bundle(bundle="sign_off: { people: 1, roles: [treasurer] }")
    with pytest.raises(SluicegateError, match="approve their own agent"):
        bundle(agents="agents: [{ id: bot, owner: gus, version: '1', key: { kind: hmac } }]")


@pytest.mark.parametrize(
    ("edit", "begins"),
    [
        (lambda it: it["oidc"]["groups"]["ops"].update(roles=["lead"]), "wider: group `ops`: `roles`"),
        (lambda it: it["oidc"]["groups"].update(all={}), "wider: group `all` is new"),
        (lambda it: it["oidc"]["groups"].pop("ops"), "group `ops` was removed"),
        (lambda it: it["oidc"]["groups"].pop("audit"), "wider: group `audit` no longer keeps"),
        (lambda it: it["oidc"].update(issuer="https://other.example"), "wider: oidc: `issuer`"),
        (lambda it: it["pages"]["page"].update(people="all"), "wider: page `page`: `people`"),
        (lambda it: it["pages"]["page"].update(may_pause=True), "wider: page `page`: `may_pause`"),
        (lambda it: it["people"][0].update(subject="u-1"), "wider: person `ann`: `subject`"),
    ],
)
def test_a_change_of_the_mapping_shows_in_the_difference(edit: Edit, begins: str) -> None:
    """Those who sign it off see what allows more."""
    assert diff_bundles(bundle(), bundle(edit))[0].startswith(begins)


def test_no_record_makes_the_answer_of_a_gate_too_large_to_write() -> None:
    """Otherwise the gate would crash on every start, and a Kafka password would be enough to cause that."""
    company = LoginWorld()
    event = Command(command_id="x" * (MESSAGE_BYTES_MAX // 2), kind="pause", scope="", by="")
    company.write_unsigned(COMMANDS, "", event)
    last = company.state().last_result
    assert last is not None
    assert len(last.command_id) < MESSAGE_BYTES_MAX // 100


def test_a_web_ui_cannot_pause_only_the_workers() -> None:
    """Workers do not know which command ids a person's own key has used. `control show` would not list such a pause."""
    company = LoginWorld(reviewers(may_pause=True))
    event = Command(command_id="used", kind="break_glass", scope="everything", by="person/bob")
    company.control(SIGNERS["bob"], event)
    company.control(make_web_signer(event.by), msgspec.structs.replace(event, kind="pause"))
    records = [*company.log.records(SNAPSHOTS), *company.log.records(COMMANDS)]
    worker = reduce(ControlFold(CODEC, TENANT, company.trusted), records, ControlState())
    assert worker.pauses == company.state().pauses


def test_a_web_ui_cannot_make_processes_ignore_an_operator() -> None:
    """Its `resume` leaves a command that this version cannot read in force."""
    company = LoginWorld(reviewers(may_pause=True))
    before = msgspec.structs.replace(company.state(), unknown_at=0)
    event = Command(command_id="c", kind="resume", scope="everything", reason=IGNORE_UNKNOWN, by="person/bob")
    assert company.control(make_web_signer(event.by), event) is None
    assert company.fold(before, company.log.records(COMMANDS)[-1]).unknown_at == 0


def test_the_logins_of_a_revoked_web_ui_do_not_count_towards_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise an attacker with its key could block new logins for 30 days."""
    monkeypatch.setattr(logins, "LOGINS_MAX", 1)
    company = LoginWorld()
    assert [company.log_in("made-up"), company.log_in("u-1", "ops")] == [None, "too_many_logins"]
    company.control(FIRST_OPERATOR, MemberRevoked(command_id="c", member_id=MEMBER, by=FIRST_OPERATOR.key_id))
    company.enrol("page-new")
    assert company.log_in("u-1", "ops", by=make_web_signer("web/web", "page-new")) is None
