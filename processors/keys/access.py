"""Decide which content one person may read. Pure.

Reading follows deciding. Suppose that Mei serves the queue `hr`, Ken serves `support`, and a request waits in `hr`:

    Mei                                           may read it, also after it has ended
    Ken                                           may not
    Ken, while he is Mei's deputy                 may read it
    Mei, after she has decided it and left `hr`   may read it

The key service applies these rules to keys. The web UI has the keys of all titles, so it applies them to what it shows.
docs/guides/content-access.md describes them for users.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import TYPE_CHECKING

from msgspec import msgpack

from sluicegate.policies.people.offers import is_eligible_or_deputy, list_deciding_queues, list_parties
from sluicegate.policies.people.thresholds import Thresholds
from sluicegate.schemas.events import ApprovalRequest, PermitGiven, PermitOffered

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.streams.views.requests import RequestState
    from sluicegate.streams.views.reviewers import Delegation


class ContentAccess:
    """What one person may read at one moment. Make a new one for each list or request for keys.

    Args:
        policy: The active policy.
        terms: Its people, including those who have logged in with OIDC.
        person: The id of the reader.
        acts_for: The current delegations to the reader.
        at_ms: The time, in ms since the epoch.
        by_ticket_system: Whether a ticket system asks in the reader's name. It never reads everything, because it could
            otherwise name any auditor.
    """

    def __init__(
        self,
        policy: CompiledPolicy,
        terms: DeskTerms,
        person: str,
        acts_for: Sequence[Delegation],
        at_ms: int,
        *,
        by_ticket_system: bool = False,
    ) -> None:
        self._policy, self._terms, self._person, self._acts_for, self._at_ms = policy, terms, person, acts_for, at_ms
        self._is_known = terms.get_person(person) is not None and not terms.must_log_in(person, at_ms)
        self.reads_all = self._is_known and terms.reads_all(person) and not by_ticket_system
        self._cache: dict[Hashable, bool] = {}

    def describe_rights(self) -> str:
        """Return a text that changes when the person may read other requests than before."""
        account = self._terms.accounts.get(self._person)
        represented = self._terms.list_represented(self._person, self._at_ms)
        groups = None if account is None else account.groups
        return repr((self._policy.snapshot_digest, self._is_known, groups, represented, self._acts_for))

    def may_read_request(self, state: RequestState) -> bool:
        """Return whether the person has decided a request, or could decide it if it were open."""
        if self.reads_all:
            return True
        request = state.request
        if request is None or not self._is_known:
            return False
        if state.votes and self._person in state.voters:
            return True
        if state.opened is None:  # a reviewer can be faster than the desk
            queues, has_known_queue = [request.queue], request.policy_digest != self._policy.snapshot_digest
        else:
            queues, has_known_queue = state.queues, state.has_known_queue
        # In a long queue most requests are alike, so the result is cached.
        cache_key = msgpack.encode(
            (
                _list_agent_ids(request),
                list_parties(request),
                request.rules,
                request.thresholds,
                queues,
                has_known_queue,
            )
        )
        if cache_key not in self._cache:
            self._cache[cache_key] = self._could_decide(request, queues, has_known_queue=has_known_queue)
        return self._cache[cache_key]

    def _could_decide(self, request: ApprovalRequest, queues: Sequence[str], *, has_known_queue: bool) -> bool:
        terms, agents = self._terms, map(self._policy.get_agent, _list_agent_ids(request))
        parties = {*list_parties(request), *(agent.owner for agent in agents if agent is not None)}
        deciding_queues = list_deciding_queues(terms, queues, has_known_queue=has_known_queue)
        thresholds = Thresholds(terms, request.rules, request.thresholds, deciding_queues)

        def is_involved(person: str) -> bool:
            return not parties.isdisjoint(terms.list_names(person))

        return is_eligible_or_deputy(terms, thresholds, queues, is_involved, self._person, self._acts_for, self._at_ms)

    def may_read_permit(self, permit: PermitGiven | PermitOffered) -> bool:
        """Return whether the person has given a permit, or may take an offer.

        A permit from an approval has the id of its request, and the readers of that request may read it too.
        """
        if self.reads_all or not self._is_known:
            return self.reads_all
        if isinstance(permit, PermitGiven):
            return self._person in permit.given_by
        is_excluded = not set(permit.excluded).isdisjoint(self._terms.list_names(self._person))
        queues = list_deciding_queues(self._terms, [permit.queue], has_known_queue=permit.has_known_queue)
        return not is_excluded and any(self._terms.can_serve(self._person, queue) for queue in queues)


def _list_agent_ids(request: ApprovalRequest) -> list[str]:
    return [request.agent_id, *(agent.agent_id for agent in request.earlier_agents)]
