"""Compile `reviewers.yaml` and the reviewer contract, which say who may decide what, and within which limits. Pure.

    >>> from sluicegate.policies.documents.desk import ReviewersDocument
    >>> people = [{"id": name, "name": name, "public_key": "A" * 43 + "="} for name in ("ken", "mei")]
    >>> reviewers = ReviewersDocument.model_validate({"people": people, "queues": {"finance": {"members": ["ken"]}}})
    >>> terms = DeskTerms(None, reviewers)
    >>> terms.can_serve("ken", "finance"), terms.can_serve("mei", "finance")
    (True, False)

The desk, the web UI and oversight all use `DeskTerms`, so they apply the same rules. The limits follow
"Approve-everything gates" and the reviewer operations contract in the article.

A verdict counts at any time, so working hours are ignored here. `shifts.py` deals with them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.documents.desk import parse_utc_ms
from sluicegate.policies.documents.login import EVERYBODY, WebHostEntry
from sluicegate.policies.documents.probes import Probes
from sluicegate.policies.people.accounts import Account, derive_person_id, map_accounts_to_people, merge_accounts

if TYPE_CHECKING:
    from sluicegate.policies.documents.desk import ContractDocument, QueueEntry, ReviewerEntry, ReviewersDocument

AUDITOR: Final = "auditor"
"""The role of people who check decisions. They may not decide anything themselves."""
LEAD: Final = "lead"
"""The role of people who may return or reassign requests that others hold, and order others to take a break."""
ESCALATION_CHAIN_MAX: Final = 8
"""How many queues a request may pass through, including the first one."""
REST_GAP_MS: Final = 30 * 60 * 1000
"""A pause of this length between two approvals counts as a break."""
EVIDENCE_FIELDS: Final = ("policy_snapshot", "job_hash", "approver_id", "decision_ts")
"""What a verdict must contain without a contract."""
EVIDENCE_NAMES: Final = (*EVIDENCE_FIELDS, "reason", "shown_whole")
"""What a contract may require of a verdict."""


class Absence(msgspec.Struct, frozen=True):
    """The absence of a person, with an optional deputy."""

    begin_ms: int
    end_ms: int
    deputy: str | None


class DeskTerms:
    """The people, queues and limits of one snapshot. ``accounts`` add people, roles and queues by their groups."""

    def __init__(
        self,
        contract: ContractDocument | None,
        reviewers: ReviewersDocument,
        accounts: Iterable[Account] = (),
        probes: Probes | None = None,
    ) -> None:
        self._documents = contract, reviewers
        self.oidc = reviewers.oidc
        self.probes = probes or Probes(rate=0)
        """The settings of probes. Their rate is 0 if they are off."""
        self.models = {model.id: model for model in reviewers.models}
        """The models that review first, by id."""
        self.accounts: Mapping[str, Account] = map_accounts_to_people(reviewers, accounts)
        """The accounts of people who have logged in with OIDC, by person id."""
        reviewers = merge_accounts(reviewers, self.accounts)
        policy = None if contract is None else contract.approval_queue_policy
        fatigue = None if contract is None else contract.fatigue_controls
        evidence = None if contract is None else contract.evidence_contract
        self.claims_max = None if policy is None else policy.max_open_requests_per_reviewer
        """How many requests one person may hold at once; None for no limit."""
        self.escalate_after_ms = _to_ms(None if policy is None else policy.escalate_after_sec)
        """How long a request stays in a queue before it escalates; None for no limit."""
        self.target_median_wait_ms = _to_ms(None if policy is None else policy.target_median_wait_sec)
        self.target_p95_wait_ms = _to_ms(None if policy is None else policy.target_p95_wait_sec)
        self.rests_after_approvals = None if fatigue is None else fatigue.cooldown_after_approvals
        """After how many approvals without a break of `REST_GAP_MS` a person must take a break; None for no limit."""
        self.rest_ms = 0 if fatigue is None else int(fatigue.cooldown_sec * 1000)
        self.second_review_rate = Decimal(0 if fatigue is None else repr(fatigue.sampled_second_review_rate))
        self.auto_rebalance = fatigue is not None and fatigue.auto_rebalance
        self.evidence_fields = EVIDENCE_FIELDS if evidence is None else tuple(evidence.required_fields)
        self.reject_if_incomplete = evidence is None or evidence.reject_if_incomplete
        self._people: Mapping[str, ReviewerEntry] = {person.id: person for person in reviewers.people}
        self._read_all_roles = {AUDITOR, *reviewers.read_all_roles}
        self._queues: Mapping[str, QueueEntry] = reviewers.queues
        self._away: Mapping[str, tuple[Absence, ...]] = {
            person.id: tuple(
                Absence(parse_utc_ms(absence.begin) or 0, parse_utc_ms(absence.end) or 0, absence.deputy)
                for absence in person.away
            )
            for person in reviewers.people
            if person.away
        }

    def with_logins(self, accounts: Iterable[Account]) -> DeskTerms:
        """Return the same snapshot's terms with these OIDC logins applied."""
        return DeskTerms(*self._documents, accounts, self.probes)

    def get_person(self, person: str) -> ReviewerEntry | None:
        """Return a listed or logged-in person, with the roles and skills of their groups; None if unknown."""
        return self._people.get(person)

    def find_person_by_subject(self, subject: str) -> str | None:
        """Return the id of the person who has logged in with this id at the provider."""
        return next((person for person, account in self.accounts.items() if account.subject == subject), None)

    def must_log_in(self, person: str, at_ms: int) -> bool:
        """Return whether somebody has an account at the provider, and no login that is valid at this time."""
        if self.oidc is None:
            return False
        if person in self.accounts:
            return self.accounts[person].at_ms + self.oidc.valid_sec * 1000 <= at_ms
        return person in self._people and self._people[person].has_account

    def list_ids(self, person: str) -> tuple[str, ...]:
        """Return all ids under which a person may appear: their own, their OIDC subject, and the id derived from it."""
        account = self.accounts.get(person)
        return (person, account.subject, derive_person_id(account.subject)) if account else (person,)

    def list_names(self, person: str) -> tuple[str, ...]:
        """Return a person's ids and aliases. People can choose an alias, so use these only to deny access."""
        account = self.accounts.get(person)
        return (*self.list_ids(person), *account.aliases) if account else (person,)

    def has_current_rights(self, person: str, at_ms: int) -> bool:
        """Return whether a person's rights can be trusted. If their login has expired, they may have lost a group."""
        account = self.accounts.get(person)
        return account is None or not account.groups or not self.must_log_in(person, at_ms)

    def can_log_in_by_link(self, web_entry: WebHostEntry, person: str) -> bool:
        """Return whether an enrolled web UI may log somebody in by a link or a token."""
        is_local = person in self._people and person not in self.accounts and not self._people[person].has_account
        return is_local and (web_entry.people == EVERYBODY or person in web_entry.people)

    def can_web_sign_for(self, web_entry: WebHostEntry, person: str) -> bool:
        """Return whether the signature of an enrolled web UI counts as that of a person."""
        if person in self.accounts:
            return web_entry.oidc
        return self.can_log_in_by_link(web_entry, person) and self._people[person].public_key is not None

    def can_serve(self, person: str, queue: str, skills_of: str | None = None) -> bool:
        """Return whether a person may decide requests in a queue, not counting deputies.

        Everybody who has a key may decide in a queue that `reviewers.yaml` does not define. If a request has moved here
        from another queue, ``skills_of`` names that original queue, whose skills are still required.
        """
        queue_entry, reviewer = self._queues.get(queue), self._people.get(person)
        if reviewer is None or reviewer.public_key is None:
            return False
        home_queue = self._queues.get(skills_of or queue)
        has_skills = home_queue is None or set(home_queue.skills) <= set(reviewer.skills)
        return has_skills and (queue_entry is None or person in queue_entry.members)

    def is_in_group(self, person: str, group: str) -> bool:
        """Return whether a person belongs to a queue or has a role."""
        reviewer = self._people.get(person)
        return reviewer is not None and (
            group in reviewer.roles or (group in self._queues and self.can_serve(person, group))
        )

    def list_represented(self, person: str, at_ms: int) -> list[str]:
        """Return the people who are away at a time with this person as their deputy, sorted."""
        return sorted(absent for absent in self._away if self.get_deputy(absent, at_ms) == person)

    def get_deputy(self, person: str, at_ms: int) -> str | None:
        """Return the deputy of a person at a time, if the person is away."""
        current = (absence for absence in self._away.get(person, ()) if absence.begin_ms <= at_ms < absence.end_ms)
        return next((absence.deputy for absence in current if absence.deputy is not None), None)

    def is_away(self, person: str, at_ms: int, until_ms: int = 0) -> bool:
        """Return whether a person is away at a time, and from then until ``until_ms``."""
        back_at_ms = at_ms
        for absence in sorted(self.list_absences(person), key=lambda absence: absence.begin_ms):
            if absence.begin_ms <= back_at_ms < absence.end_ms:
                back_at_ms = absence.end_ms
        return at_ms < back_at_ms >= until_ms

    def list_absences(self, person: str) -> tuple[Absence, ...]:
        """Return all absences of a person."""
        return self._away.get(person, ())

    def find_next_absence_ms(self, at_ms: int) -> int:
        """Return when the next absence of anybody begins; 0 if none does."""
        return min((one.begin_ms for own in self._away.values() for one in own if one.begin_ms > at_ms), default=0)

    def is_read_only(self, person: str) -> bool:
        """Return whether a person is an auditor, who may read but not decide."""
        reviewer = self._people.get(person)
        return reviewer is not None and AUDITOR in reviewer.roles

    def reads_all(self, person: str) -> bool:
        """Return whether a person may read the content of all jobs: by a role, or because there is nobody else."""
        reviewer = self._people.get(person)
        is_alone = len(self._people) == 1 and self.oidc is None
        return reviewer is not None and (is_alone or not self._read_all_roles.isdisjoint(reviewer.roles))

    def may_see_results(self, reader: str, person: str) -> bool:
        """Return whether ``reader`` may be shown how ``person`` did on probes."""
        roles = self._people[reader].roles if reader in self._people else []
        return reader == person or not {AUDITOR, *self.probes.results_shown_to}.isdisjoint(roles)

    def is_lead(self, person: str) -> bool:
        """Return whether a person is a lead."""
        reviewer = self._people.get(person)
        return reviewer is not None and LEAD in reviewer.roles

    def get_escalation_queue(self, queue: str) -> str | None:
        """Return the queue to which this one escalates."""
        entry = self._queues.get(queue)
        return None if entry is None else entry.escalates_to

    def get_next_queue(self, queue: str, escalations: int) -> str | None:
        """Return where a request with `on_timeout: escalate` goes at its deadline; None if the request expires."""
        return self.get_escalation_queue(queue) if escalations < ESCALATION_CHAIN_MAX else None

    @property
    def people(self) -> Iterable[ReviewerEntry]:
        """All people who have a signing key."""
        return [person for person in self._people.values() if person.public_key is not None]

    @property
    def queues(self) -> tuple[str, ...]:
        """The defined queues, sorted."""
        return tuple(sorted(self._queues))

    def list_members(self, queue: str) -> tuple[str, ...]:
        """Return the people who may decide in a queue, sorted, without deputies."""
        return tuple(sorted(person for person in self._people if self.can_serve(person, queue)))


def _to_ms(seconds: float | None) -> int | None:
    return None if seconds is None else int(seconds * 1000)
