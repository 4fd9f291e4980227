"""The interface through which the policy pages preview, publish and sign off policies, and the data that it returns.

`sluicegate.web.services.publishing` implements `PolicyPublisher` on Kafka.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Generic, Literal, Protocol, TypeVar

import msgspec

from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.suggestions.evaluate import SuggestionReport

R = TypeVar("R", bound=msgspec.Struct)


class PolicyChange(msgspec.Struct, frozen=True, kw_only=True):
    """A valid policy that could replace the active one."""

    before: Bundle
    after: Bundle
    difference: list[str]
    """The changes in English, as the log records them. They are computed from the two policies."""
    required_sign_offs: list[tuple[int, tuple[str, ...]]]
    """How many people of which roles must sign off."""
    fingerprint: str
    """Identifies the active policy, the new policy and any pending proposal.

    A form sends the fingerprint back, and is refused if it has changed.
    """
    blocked_reason: str = ""
    """Why this person cannot publish it or sign it off; empty if they can."""


class PendingProposal(msgspec.Struct, frozen=True, kw_only=True):
    """A policy that waits for its sign-off. People are named by their ids."""

    name: str
    digest: str
    by: str
    reason: str
    at_ms: int
    until_ms: int
    signed: list[str]
    signers: list[str]
    """Whose sign-off would count now."""


class PublishResult(msgspec.Struct, frozen=True, kw_only=True):
    """A command that the log has accepted. Unless the policy is ``active``, it waits for a sign-off."""

    name: str
    active: bool
    warnings: list[str]


class LoosenedJob(msgspec.Struct, frozen=True):
    """A job that the new policy would have judged less strictly; ``asked`` is how its approval request ended."""

    agent_id: str
    job_id: str
    at_ms: int
    topic: str
    before: str
    after: str
    loosened: list[str]
    asked: str


class DecisionCounts(msgspec.Struct, frozen=True):
    """How many jobs got each decision under one policy."""

    decisions: dict[str, int]
    held_share: float
    requests_busiest_hour: int | None


class RuleHoldCounts(msgspec.Struct, frozen=True):
    """How many jobs a rule held for approval, under the active policy and under the new one."""

    rule: str
    before: int
    after: int


class ImpactReport(msgspec.Struct, frozen=True):
    """The part of `sluicegate.processors.reports.impact.ImpactReport` that the web UI shows.

    ``cut`` is true if the log was too long, so that its older records were not read.
    """

    intents: int
    from_ms: int | None
    skipped: dict[str, int]
    only_observed: int
    enrols_nobody: bool
    break_glass_count: int
    before: DecisionCounts | None
    after: DecisionCounts
    held_rules: list[RuleHoldCounts]
    widened_count: int
    widened: list[LoosenedJob]
    tightened_count: int
    cut: bool = False


class AuditPeriod(msgspec.Struct, frozen=True):
    """What an audit report covers. ``to_ms`` is exclusive, and ``agent_id`` is None for all agents."""

    from_ms: int
    to_ms: int
    agent_id: str | None


class ReportStatus(msgspec.Struct, Generic[R], frozen=True):
    """The status of a report on the log as of ``as_of_ms``. `waiting` means that another report is running."""

    state: Literal["waiting", "running", "done", "failed"]
    as_of_ms: int = 0
    report: R | None = None
    error: str = ""


class PolicyPublisher(Protocol):
    """Publishes, signs off and assesses policies for a person. Raises BadInput for a refusal, or Unavailable."""

    drafts: Path
    """The folder for people's drafts."""

    def read_policy_folder(self) -> Mapping[str, str]:
        """Return the files in this host's policy folder, which may not be the active ones; empty without one."""

    def explain_missing_key(self, kind: Literal["operator", "person"], person: str) -> str:
        """Return why this web UI cannot sign as that person; empty if it can."""

    def preview_change(self, person: str, bundle: Bundle) -> PolicyChange:
        """Return what would change if that person published the bundle."""

    def publish(self, person: str, bundle: Bundle, fingerprint: str, reason: str) -> PublishResult:
        """Publish a bundle, if the change still has the fingerprint that the person saw."""

    def get_proposal(self) -> PendingProposal | None:
        """Return the proposal that waits for a sign-off, if any."""

    def preview_proposal(self, person: str) -> tuple[PendingProposal, PolicyChange] | None:
        """Return the pending proposal and what it changes; None if there is none."""

    def sign_off(self, person: str, fingerprint: str, reason: str) -> PublishResult:
        """Sign off the proposal, if it still has the fingerprint that the person saw."""

    def get_impact(self, bundle: Bundle, *, refresh: bool = False) -> ReportStatus[ImpactReport] | None:
        """Return the status of a bundle's report, starting it if needed. Never blocks. None if unsupported."""

    def get_suggestions(self, bundle: Bundle, *, refresh: bool = False) -> ReportStatus[SuggestionReport] | None:
        """As `get_impact`, for the changes that the log suggests."""
