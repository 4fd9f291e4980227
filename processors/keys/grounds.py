"""Find the keys that a person may have, given the requests and permits that they name.

A key id does not say who may read its job. So a person names a *ground* for each key: the id of an approval request or
of a permit. `GroundChecker` applies the rules of `access.py` to each ground, and returns the key ids that it opens.

The view of the log and the policy may both be a moment old. Before it refuses a ground, the checker therefore brings
them up to date, so that nobody is refused a request that has just escalated to their queue.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from sluicegate.policies.people.thresholds import list_asked_groups
from sluicegate.processors.keys.access import ContentAccess
from sluicegate.schemas.events import ApprovalRequest, PermitGiven, PermitOffered, RequestOpened
from sluicegate.streams.keys.identity import parse_principal
from sluicegate.streams.keys.members import TICKETS, find_signing_member
from sluicegate.streams.views.requests import RequestState, RequestsView

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.processors.base.control import Control

T = TypeVar("T")
PermitLookup = Callable[[Collection[str]], list[PermitGiven | PermitOffered]]
"""Returns the permits and offers with these ids, as far as the log has them now."""


class Readable(NamedTuple):
    """What a person may read.

    Attributes:
        key_ids: For each ground that the person may read, the ids of its keys. Empty if they read everything.
        reads_all: Whether the person needs no ground.
        stamp: Changes when the person's rights do, so that a client knows when to ask for titles again.
    """

    key_ids: Mapping[str, Collection[str]] = {}
    reads_all: bool = False
    stamp: str = ""

    def opens(self, ground: str, key_id: str) -> bool:
        """Return whether the person may have a key on this ground."""
        return self.reads_all or key_id in self.key_ids.get(ground, ())


class JobRequest(NamedTuple):
    """What one request about a job means for a person who finds that job in a trace.

    Attributes:
        is_readable: Whether the person may read the request.
        asked_groups: The queues and roles that it has asked; none for an audit, which says nothing about routes.
        blind_review_id: The id of its open second review, if the person must not learn the first verdict.
    """

    is_readable: bool
    asked_groups: Collection[str]
    blind_review_id: str | None


class Reader(NamedTuple):
    """A person who reads a trace. ``requests`` has those of the trace's requests that the log still knows, by id."""

    policy: CompiledPolicy
    reads_all: bool
    is_in_group: Callable[[str], bool]
    requests: Mapping[str, JobRequest]


class RequestSource(Protocol):
    """Access to a view of the approval requests, which another thread may update."""

    def read(self, query: Callable[[RequestsView], T], is_enough: Callable[[T], bool]) -> T:
        """Return the result of a query as soon as it is enough, or else at the current end of the log."""
        ...


class GroundChecker:
    """Checks grounds against the log and the active policy. Thread-safe."""

    def __init__(
        self,
        requests: RequestSource,
        find_permits: PermitLookup,
        get_control: Callable[[], Control],
        refresh_control: Callable[[], Control],
        clock: Callable[[], int],
    ) -> None:
        self._requests, self._find_permits, self._clock = requests, find_permits, clock
        self._get_control, self._refresh_control = get_control, refresh_control

    def check(self, by: str, grounds: Collection[str]) -> Readable:
        """Return which grounds the signer with the key id ``by`` may read. Raises Unavailable."""
        wanted = set(filter(None, grounds))

        def is_complete(found: _Found) -> bool:
            return found.access.reads_all or len(found.key_ids) == len(wanted)

        control = self._get_control()
        found = self._requests.read(lambda view: self._search(view, control, by, wanted), lambda _: True)
        if not is_complete(found):
            latest = self._refresh_control()
            found = self._requests.read(lambda view: self._search(view, latest, by, wanted), is_complete)
        for permit in self._find_permits(found.unknown) if found.unknown else ():
            if found.access.may_read_permit(permit):
                subjects = (scope.subject for scope in permit.offered_scopes)
                found.key_ids[permit.permit_id] = {subject.key_id for subject in subjects if subject is not None}
        stamp = hashlib.sha256(found.access.describe_rights().encode()).hexdigest()[:16]
        return Readable(found.key_ids, found.access.reads_all, stamp)

    def find_request(self, request_id: str) -> tuple[ApprovalRequest, RequestOpened] | None:
        """Return a request and the event that opened it, whoever may read it. Raises Unavailable."""

        def find(view: RequestsView) -> tuple[ApprovalRequest, RequestOpened] | None:
            state = view.get(request_id)
            return (state.request, state.opened) if state and state.request and state.opened else None

        return self._requests.read(find, bool)

    def load_reader(self, by: str, request_ids: Collection[str]) -> Reader:
        """Return the rights of the signer with the key id ``by``, at the current end of the log. Raises Unavailable."""
        control, person = self._get_control(), parse_principal(by)[1]

        def load(view: RequestsView) -> Reader:
            found, requests = self._search(view, control, by, request_ids), {}
            for state in filter(None, map(view.get, request_ids)):
                if (request := state.request) is not None:
                    is_blind = state.is_blind and person not in state.excluded_reviewers
                    requests[state.request_id] = JobRequest(
                        found.access.reads_all or state.request_id in found.key_ids,
                        () if request.kind in ("audit", "second_review") else list_asked_groups(request),
                        state.second_request_id or state.request_id if is_blind else None,
                    )
            return Reader(control.policy, found.access.reads_all, partial(control.desk.is_in_group, person), requests)

        return self._requests.read(load, lambda _: not request_ids)

    def _search(self, view: RequestsView, control: Control, by: str, grounds: Collection[str]) -> _Found:
        person, at_ms = parse_principal(by)[1], self._clock()
        member = find_signing_member(control.state.members, by, None)
        access = ContentAccess(
            control.policy,
            control.desk,
            person,
            view.people.list_delegations_to(person, at_ms),
            at_ms,
            by_ticket_system=member is not None and member.role == TICKETS,
        )
        found = _Found(access, {}, [])
        for ground in () if access.reads_all else grounds:
            state = view.get(ground)
            if state is None:
                found.unknown.append(ground)
                continue
            # A second reviewer names the first request, because the log has no other copy of its texts.
            second = view.get(state.second_request_id) if state.second_request_id else None
            if access.may_read_request(state) or (second is not None and access.may_read_request(second)):
                found.key_ids[ground] = _list_key_ids(state)
        return found


class _Found(NamedTuple):
    access: ContentAccess
    key_ids: dict[str, set[str]]
    unknown: list[str]
    """The grounds that are no known request."""


def _list_key_ids(state: RequestState) -> set[str]:
    """Return the ids of the keys that a reader of this request may have."""
    return {envelope.key_id for envelope in (*state.envelopes, state.title) if envelope is not None}
