"""How the page checks, publishes and signs off policies. `sluicegate.web.services.publishing` does the work."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from sluicegate.policies.snapshot.load import Bundle


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """A valid policy that could replace the active one."""

    before: Bundle
    after: Bundle
    difference: list[str]
    """In English, as the log records it; computed from the two policies."""
    needs: list[tuple[int, tuple[str, ...]]]
    """How many people of which roles must sign off."""
    shown: str
    """Names all that a signature depends on. A form sends it back, and is refused if it is no longer the same."""
    barred: str = ""
    """Why this person cannot publish it or sign it off; empty if they can."""


class Proposed(msgspec.Struct, frozen=True, kw_only=True):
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


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """A command that the log has accepted. Unless the policy is ``active``, it waits for a sign-off."""

    name: str
    active: bool
    warnings: list[str]


class Widened(msgspec.Struct, frozen=True):
    """A job that would have been judged less strictly; ``asked`` is how its request ended."""

    agent_id: str
    job_id: str
    at_ms: int
    topic: str
    before: str
    after: str
    loosened: list[str]
    asked: str


class Side(msgspec.Struct, frozen=True):
    """How many jobs got each decision."""

    decisions: dict[str, int]
    held_share: float
    requests_busiest_hour: int | None


class HeldBy(msgspec.Struct, frozen=True):
    """How many jobs a rule held, and would have held."""

    rule: str
    before: int
    after: int


class Report(msgspec.Struct, frozen=True):
    """What the page shows of `sluicegate.processors.reports.impact.Report`. ``cut``: older records were not read."""

    intents: int
    from_ms: int | None
    skipped: dict[str, int]
    only_observed: int
    enrols_nobody: bool
    break_glass_count: int
    before: Side | None
    after: Side
    held_rules: list[HeldBy]
    widened_count: int
    widened: list[Widened]
    tightened_count: int
    cut: bool = False


class Impact(msgspec.Struct, frozen=True):
    """The work on a report, which reads the log as it was at ``as_of_ms``. `waiting` is for another report to end."""

    state: Literal["waiting", "running", "done", "failed"]
    as_of_ms: int = 0
    report: Report | None = None
    error: str = ""


class Publishing(Protocol):
    """`policy publish`, `sign-off` and `impact` for a person. Each raises BadInput for a refusal, or Unavailable."""

    drafts: Path
    """The folder for people's drafts."""

    def written(self) -> Mapping[str, str]:
        """The texts in this host's folder of policies, which may not be the active ones; empty without one."""

    def keyless(self, kind: Literal["operator", "person"], person: str) -> str:
        """Why this page cannot sign as them; empty if it can."""

    def check(self, person: str, bundle: Bundle) -> Change:
        """What it would mean if they published a bundle."""

    def publish(self, person: str, bundle: Bundle, shown: str, reason: str) -> Outcome:
        """Publish a bundle, if `check` still gives ``shown``."""

    def proposed(self) -> Proposed | None:
        """What waits for a sign-off."""

    def proposal(self, person: str) -> tuple[Proposed, Change] | None:
        """The same, and what it changes."""

    def sign_off(self, person: str, shown: str, reason: str) -> Outcome:
        """Agree to the proposal, if `proposal` still gives ``shown``."""

    def impact(self, bundle: Bundle, *, again: bool = False) -> Impact | None:
        """The report on a bundle; starts it if there is none, and never waits. None if this page cannot make one."""
