"""Read from the log what people said about each job, as the evidence for `sluicegate policy suggest`. Pure.

Each job gets one `Opinion`. The first line that applies decides:

    wrong        the job had an incident, or a later review such as an audit objected to it
    denied       a reviewer denied the intent, or the agent's user declined it
    permitted    the job ran under a permit, from a reviewer or from the agent's user
    approved     people saw the full request and approved it unchanged; a model or flagged people do not count
    confirmed    the agent's user confirmed the job
    none         nobody said anything that counts

`policies/suggestions/` turns these opinions into suggestions. This module trusts the log; `verify` checks it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.suggestions.evaluate import SuggestionReport, suggest_changes
from sluicegate.policies.suggestions.history import OBJECTING, Opinion, PastJob
from sluicegate.processors.base.context import get_confirmer
from sluicegate.processors.reports import replay
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import (
    ConfirmationRecorded,
    CorrectionForwarded,
    Decision,
    Event,
    IncidentRecorded,
    Resolution,
    VerdictAccepted,
)
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS, RESOLUTIONS
from sluicegate.streams.log.scratch import DiskDict, DiskLists, store_records
from sluicegate.text.progress import Progress

REQUIRED_TOPICS: Final = (*replay.REQUIRED_TOPICS, APPROVAL_EVENTS)
_LATER_REVIEWS: Final = ("audit", "second_review", "break_glass")


class _Opinions:
    """An index of what people said about jobs.

    Resolutions are matched by agent, job id and job hash. An incident has no hash, so it counts for every job of the
    agent with that id.
    """

    def __init__(self, events: Iterable[Event | None]) -> None:
        self._resolutions: DiskLists[tuple[str, str, str], Resolution] = DiskLists(tuple[str, str, str], Resolution)
        self._answers: DiskDict[tuple[str, int | None], str] = DiskDict(tuple[str, int | None], str)
        self._incidents: set[tuple[str, str | None]] = set()
        self._seen_whole: DiskDict[tuple[str, str], None] = DiskDict(tuple[str, str], None)
        for event in events:
            if isinstance(event, Resolution) and event.verdicts:
                self._resolutions.append((event.agent_id, event.job_id, event.job_hash), event)
            elif isinstance(event, ConfirmationRecorded):
                self._answers[event.agent_id, event.submission_seq] = event.answer
            elif isinstance(event, (IncidentRecorded, CorrectionForwarded)):  # one of the two findings is an error
                self._incidents.add((event.agent_id, event.job_id))
            elif isinstance(event, VerdictAccepted) and event.shown_whole:
                self._seen_whole[event.request_id, event.verdict_id] = None

    def find(self, decision: Decision) -> Opinion:
        """Return the opinion on a job, from its first decision. An objection outweighs everything else."""
        key = decision.agent_id, decision.job_id, decision.job_hash
        resolutions = list(self._resolutions.iter_values(key))
        answer = self._answers.get((decision.agent_id, decision.submission_seq))
        denied_kinds = {
            resolution.kind
            for resolution in resolutions
            if any(verdict.verdict == "deny" for verdict in resolution.verdicts)
        }
        had_incident = (decision.agent_id, decision.job_id) in self._incidents
        if had_incident or not denied_kinds.isdisjoint(_LATER_REVIEWS):
            return "wrong"
        # Claude Code does not report that its user said no. The log only shows that the call did not run after the
        # prompt, so an answer that is still `prompted` counts as a denial.
        if "intent" in denied_kinds or answer in ("declined", "prompted"):
            return "denied"
        if decision.permit_ids:
            return "permitted"
        if any(map(self._is_plain_approval, resolutions)):
            return "approved"
        return "confirmed" if answer == "confirmed" else "none"

    def _is_plain_approval(self, resolution: Resolution) -> bool:
        """Return whether people approved the job without edits or constraints, and each of them saw all of it."""
        is_unchanged = (resolution.kind, resolution.outcome, resolution.edits) == ("intent", "approved", None)
        if not is_unchanged or resolution.is_unreliable or get_confirmer(resolution):
            return False
        return all(
            (resolution.request_id, verdict.verdict_id) in self._seen_whole and verdict.constraints == "{}"
            for verdict in resolution.verdicts
        )


def suggest_from_log(
    records: Iterable[Record],
    codec: Codec,
    bundle: Bundle,
    since_ms: int = 0,
    keys: Keyring | None = None,
    progress: Progress | None = None,
) -> SuggestionReport:
    """Return what the log suggests for a policy. Objections count even if they are older than ``since_ms``.

    Raises Unavailable if the key store cannot be read.
    """
    stored, progress = store_records(records), progress or Progress()
    topics = (RESOLUTIONS, APPROVAL_EVENTS, DECISIONS)
    progress.begin("reading verdicts", stored.count_topics(*topics))
    opinions = _Opinions(codec.decode_or_none(record.value) for record in progress.count(stored.iter_records(*topics)))
    jobs: list[tuple[str, PastJob]] = []
    unreadable = 0

    def keep_if_needed(decision: Decision, job: PastJob | None) -> None:
        nonlocal unreadable
        opinion = opinions.find(decision)
        if job is None:
            unreadable += opinion in OBJECTING
        elif decision.at_ms >= since_ms or opinion in OBJECTING:
            job.opinion = opinion
            jobs.append((decision.agent_id, job))

    replay.visit_past_jobs(stored, codec, compile_bundle(bundle), keys, keep_if_needed, progress)
    progress.begin("trying changes")
    # Sorted, so that the order of jobs with the same time does not depend on the partitions of their agents.
    report = suggest_changes(bundle, [job for _, job in sorted(jobs, key=lambda entry: entry[0])])
    return msgspec.structs.replace(report, unreadable_objections=unreadable)
