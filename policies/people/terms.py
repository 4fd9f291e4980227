"""Who may decide what, and within which limits: `reviewers.yaml` and the reviewers' contract compiled. Pure.

The desk, the page and oversight use the same rules. Working hours do not matter here, because a verdict counts at any
time (article, "Approve-everything gates", and its reviewer operations contract).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.documents.desk import moment_ms
from sluicegate.policies.documents.login import EVERYBODY, PageEntry
from sluicegate.policies.people.accounts import Account, by_person, unlisted_id, with_accounts

if TYPE_CHECKING:
    from sluicegate.policies.documents.desk import ContractDocument, QueueEntry, ReviewerEntry, ReviewersDocument

AUDITOR: Final = "auditor"
"""The role of people who check decisions. They may not decide anything themselves."""
LEAD: Final = "lead"
"""The role of people who may return or reassign requests that others hold, and tell others to rest."""
LADDER_MAX: Final = 8
"""How many queues a request may pass through, including the first one."""
REST_GAP_MS: Final = 30 * 60 * 1000
"""A break of this length between two approvals is long enough."""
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
        self, contract: ContractDocument | None, reviewers: ReviewersDocument, accounts: Iterable[Account] = ()
    ) -> None:
        self._documents = contract, reviewers
        self.oidc = reviewers.oidc
        self.accounts: Mapping[str, Account] = by_person(reviewers, accounts)
        """Those who have logged in at the provider, by person id."""
        reviewers = with_accounts(reviewers, self.accounts)
        policy = None if contract is None else contract.approval_queue_policy
        fatigue = None if contract is None else contract.fatigue_controls
        evidence = None if contract is None else contract.evidence_contract
        self.claims_max = None if policy is None else policy.max_open_requests_per_reviewer
        """How many requests one person may hold at once; None for no limit."""
        self.escalate_after_ms = _ms(None if policy is None else policy.escalate_after_sec)
        """How long a request stays in a queue before it escalates; None for no limit."""
        self.target_median_wait_ms = _ms(None if policy is None else policy.target_median_wait_sec)
        self.target_p95_wait_ms = _ms(None if policy is None else policy.target_p95_wait_sec)
        self.rests_after_approvals = None if fatigue is None else fatigue.cooldown_after_approvals
        """After how many approvals without a break of `REST_GAP_MS` a person must rest; None for no limit."""
        self.rest_ms = 0 if fatigue is None else int(fatigue.cooldown_sec * 1000)
        self.second_review_rate = Decimal(0 if fatigue is None else repr(fatigue.sampled_second_review_rate))
        self.auto_rebalance = fatigue is not None and fatigue.auto_rebalance
        self.evidence_fields = EVIDENCE_FIELDS if evidence is None else tuple(evidence.required_fields)
        self.reject_if_incomplete = evidence is None or evidence.reject_if_incomplete
        self._people: Mapping[str, ReviewerEntry] = {person.id: person for person in reviewers.people}
        self._queues: Mapping[str, QueueEntry] = reviewers.queues
        self._away: Mapping[str, tuple[Absence, ...]] = {
            person.id: tuple(
                Absence(moment_ms(each.begin) or 0, moment_ms(each.end) or 0, each.deputy) for each in person.away
            )
            for person in reviewers.people
            if person.away
        }

    def after(self, accounts: Iterable[Account]) -> DeskTerms:
        """The terms of the same snapshot, after these people have logged in."""
        return DeskTerms(*self._documents, accounts)

    def person(self, person: str) -> ReviewerEntry | None:
        """Somebody who is listed or has logged in, with what their groups give them."""
        return self._people.get(person)

    def with_subject(self, subject: str) -> str | None:
        """The id of the person who has logged in with this id at the provider."""
        return next((person for person, account in self.accounts.items() if account.subject == subject), None)

    def must_log_in(self, person: str, at_ms: int) -> bool:
        """Whether somebody has an account at the provider, and no login that is valid at this time."""
        if self.oidc is None:
            return False
        if person in self.accounts:
            return self.accounts[person].at_ms + self.oidc.valid_sec * 1000 <= at_ms
        return person in self._people and self._people[person].has_account

    def names_of(self, person: str) -> tuple[str, ...]:
        """A person's id and other names. They can change some of these, so use them only to refuse."""
        account = self.accounts.get(person)
        return (person, account.subject, unlisted_id(account.subject), *account.aliases) if account else (person,)

    def takes_links(self, page: PageEntry, person: str) -> bool:
        """Whether an enrolled page may log somebody in by a link or a token."""
        local = person in self._people and person not in self.accounts and not self._people[person].has_account
        return local and (page.people == EVERYBODY or person in page.people)

    def page_signs_for(self, page: PageEntry, person: str) -> bool:
        """Whether the signature of an enrolled page counts as that of a person."""
        if person in self.accounts:
            return page.oidc
        return self.takes_links(page, person) and self._people[person].public_key is not None

    def serves(self, person: str, queue: str, skills_of: str | None = None) -> bool:
        """Whether a person may decide requests in a queue, not counting deputies.

        Everybody may decide in a queue without a description. ``skills_of`` names the queue whose skills are needed
        when the request came from another one.
        """
        entry, known = self._queues.get(queue), self._people.get(person)
        if known is None or known.public_key is None:
            return False
        home = self._queues.get(skills_of or queue)
        able = home is None or set(home.skills) <= set(known.skills)
        return able and (entry is None or person in entry.members)

    def belongs(self, person: str, group: str) -> bool:
        """Whether a person belongs to a queue or has a role."""
        known = self._people.get(person)
        return known is not None and (group in known.roles or (group in self._queues and self.serves(person, group)))

    def stands_in_for(self, person: str, at_ms: int) -> list[str]:
        """The people who are away at a time with this person as their deputy, sorted."""
        return sorted(absent for absent in self._away if self.deputy_of(absent, at_ms) == person)

    def deputy_of(self, person: str, at_ms: int) -> str | None:
        """The deputy of a person at a time, if the person is away."""
        away = (each for each in self._away.get(person, ()) if each.begin_ms <= at_ms < each.end_ms)
        return next((each.deputy for each in away if each.deputy is not None), None)

    def is_away(self, person: str, at_ms: int, until_ms: int = 0) -> bool:
        """Whether a person is away at a time, and from then until ``until_ms``."""
        return any(each.begin_ms <= at_ms < each.end_ms >= until_ms for each in self._away.get(person, ()))

    def only_reads(self, person: str) -> bool:
        """Whether a person may only read, because they check decisions."""
        known = self._people.get(person)
        return known is not None and AUDITOR in known.roles

    def is_lead(self, person: str) -> bool:
        """Whether a person is a lead."""
        known = self._people.get(person)
        return known is not None and LEAD in known.roles

    def above(self, queue: str) -> str | None:
        """The queue to which this one escalates."""
        entry = self._queues.get(queue)
        return None if entry is None else entry.escalates_to

    @property
    def people(self) -> Iterable[ReviewerEntry]:
        """Everybody with a key."""
        return [person for person in self._people.values() if person.public_key is not None]

    @property
    def queues(self) -> tuple[str, ...]:
        """The described queues, sorted."""
        return tuple(sorted(self._queues))

    def members(self, queue: str) -> tuple[str, ...]:
        """The people who may decide in a queue, sorted, without deputies."""
        return tuple(sorted(person for person in self._people if self.serves(person, queue)))


def _ms(seconds: float | None) -> int | None:
    return None if seconds is None else int(seconds * 1000)
