"""A desk in memory with an enrolled web UI, and a `reviewers.yaml` that maps the groups of an OIDC provider."""

from __future__ import annotations

import base64
import json
from functools import reduce
from typing import Any, Final

from sluicegate.policies.people.terms import DeskTerms
from sluicegate.processors.base.control import Control
from sluicegate.schemas.events import Event, LoginAccepted, LoginChecked, MemberEnrolled, Refused
from sluicegate.streams.contract.topics import COMMANDS, LOGINS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.logins import Names, seal_names
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier, derive_names_key
from sluicegate.testing.tenant import DESK
from tests.support.worlds.desk_world import CONTRACT, Desk, contract_with, people
from tests.support.worlds.world import CODEC, TENANT

ISSUER: Final = "https://id.example.com"
MEMBER: Final = "page-1a2b3c"
FIRST_OPERATOR: Final = Ed25519Signer(ROOT_OPERATOR, b"1" * 32)


def make_web_signer(principal: str, member: str = MEMBER) -> Ed25519Signer:
    """The signer of a web UI, in the name of a principal."""
    return Ed25519Signer(f"{principal}#{member}", member.encode().ljust(32))


def reviewers(**page: Any) -> dict[str, Any]:
    """Ann has the account `u-ann`, and the web UI may log in Bob by a link; ``page`` changes what else it may."""
    found = people()
    for person in found["people"]:
        person["subject"] = "u-ann" if person["id"] == "ann" else "none"
    groups = {
        "ops": {"queues": ["ops-approvers"]},
        "treasury": {"roles": ["treasurer", "lead"], "queues": ["finance-approvers"], "skills": ["money"]},
        "audit": {"roles": ["auditor"]},
    }
    oidc = {"issuer": ISSUER, "client_id": "sluicegate", "groups": groups}
    return {**found, "pages": {"page": {"oidc": True, "people": ["bob"], **page}}, "oidc": oidc}


class LoginWorld(Desk):
    """People act in the web UI, unless ``own_keys`` is set."""

    trusted = {**Desk.trusted, ROOT_OPERATOR: Ed25519Verifier(FIRST_OPERATOR.public())}  # noqa: RUF012
    own_keys = False

    def __init__(self, document: dict[str, Any] | None = None, **files: str) -> None:
        self._files = {f"{name}.yaml": text for name, text in files.items()}
        super().__init__(contract_with(CONTRACT, sampled_second_review_rate=0), document or reviewers())
        self.enrol(MEMBER)

    def activate(self, files: dict[str, str], **settings: Any) -> None:
        self._files = files | self._files if "agents.yaml" in files else self._files | files
        super().activate(self._files, **settings)

    def change(self, document: dict[str, Any]) -> None:
        """Publish another `reviewers.yaml`."""
        self.activate({"reviewers.yaml": json.dumps(document)})

    def signer(self, person: str) -> Ed25519Signer:
        return super().signer(person) if self.own_keys else make_web_signer(f"person/{person}")

    def control(self, signer: Ed25519Signer, event: Event) -> str | None:
        """Write to `control.commands`; the code of the refusal, or None."""
        self.signed(signer, COMMANDS, getattr(event, "scope", "-"), event)
        last = self.state().last_result
        assert last is not None
        return last.code

    def enrol(self, member: str) -> None:
        """Enrol a web UI."""
        key = base64.b64encode(make_web_signer("", member).public()).decode()
        who = {"member_id": member, "role": "web", "name": member.partition("-")[0], "public_key": key}
        assert (
            self.control(FIRST_OPERATOR, MemberEnrolled(command_id=member, **who, consent=b"", by=ROOT_OPERATOR))
            is None
        )

    def log_in(self, subject: str, *groups: str, by: Ed25519Signer | None = None, **overrides: Any) -> str | None:
        """Report an OIDC login as the web UI does. Return the refusal code, or None."""
        self.log.advance(1)
        login_id, names = self.new_id("login"), Names(overrides.pop("name", ""), tuple(overrides.pop("aliases", ())))
        sealed = seal_names(derive_names_key(self.master), names, login_id)
        fields: dict[str, Any] = {"issuer": ISSUER, "checked_at_ms": self.log.clock_ms, "names": sealed, **overrides}
        return self.report(LoginChecked(login_id=login_id, subject=subject, groups=list(groups), **fields), by)

    def report(self, login: LoginChecked, by: Ed25519Signer | None = None, key: str = "desk") -> str | None:
        """Give a login to the desk; the code of the refusal, or None."""
        self.signed(by or make_web_signer("web/web"), "approval.verdicts", key, login)
        self.run()
        refusals = [event.code for event in self.events("approval.events", Refused) if event.ref == login.login_id]
        assert refusals or self.last("approval.events", LoginAccepted).login_id == login.login_id
        return refusals[-1] if refusals else None

    def terms(self) -> DeskTerms:
        """Who may decide now, as a reader of `approval.logins` knows it."""
        fold = ControlFold(CODEC, TENANT, self.trusted, desks={DESK.key_id: Ed25519Verifier(DESK.public())})
        state = reduce(fold, self.log.records(LOGINS), self.state())
        return Control(state, TENANT, None, {}, names_key=derive_names_key(self.master)).desk
