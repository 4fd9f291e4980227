"""Check what must hold for probes and for a model's approvals, without the code of the gate or the desk.

A replay shows that the log is what the steps write, so it would repeat a bug in a step. These checks read only the
events. For example, if the desk let a model in shadow mode approve a job, the replay would agree, but the report would
have the fault `model_authority`. The kinds of fault are:

    probe_effect      a grant, a resolution, a question, a counted verdict or a permit names a probe's request
    probe_result      a probe was revealed twice or without being planted, or has ended without being revealed
    model_authority   a model approved a high-risk request, or under a rule for which it was not trusted

Whatever grows with the log is kept in temporary files. Signatures are left to the replay.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any, Final

from sluicegate.processors.verify.checkpoint import ModelRequest, PlantedProbe, ProbeProgress, SignOff
from sluicegate.processors.verify.control import CLOCK_SKEW_MS_MAX
from sluicegate.processors.verify.journal import ReplayInput
from sluicegate.processors.verify.report import VerifyReport, iter_entries
from sluicegate.schemas import events as ev
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.ids import BY_MODEL, BY_PROBE, NOT_A_PERSON
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS, GRANTS_PREFIX, PERMITS, REQUESTS, RESOLUTIONS
from sluicegate.streams.log.scratch import DiskDict

_MEASURING_EVENTS: Final = (ev.ProbeRevealed, ev.ScoresRecorded, ev.ModelAnswered, ev.SignOffRequested)
_DESK_EVENTS: Final = (ev.RequestOpened, ev.VerdictAccepted, ev.Resolved, *_MEASURING_EVENTS)
_EFFECTS: Final = (ev.Granted, ev.Grant, ev.Resolution, ev.Question, ev.PermitEvent)


class ProbeChecker:
    """Checks the records of one run, and adds its faults to ``report``."""

    def __init__(self, codec: Codec, log: ReplayInput, report: VerifyReport) -> None:
        self._codec, self._log, self._report = codec, log, report
        before = log.since.probes
        self._probes: DiskDict[str, PlantedProbe] = DiskDict(str, PlantedProbe)
        self._probes.update(before.planted)
        self._requests: DiskDict[str, ModelRequest] = DiskDict(str, ModelRequest)
        self._requests.update(before.requests)
        self._scores, self._sign_offs = dict(before.scores), dict(before.sign_offs)
        self._last_answer: ev.ModelAnswered | ev.VerdictAccepted | None = None

    def run(self, deferred: Collection[Position]) -> ProbeProgress:
        """Check, and return what the next run needs. ``deferred`` are the journal events that are left to that run."""
        if not self._is_needed():
            return ProbeProgress()
        for record, event in self._read((ev.ProbePlanted, ev.ApprovalRequest), REQUESTS):
            self._on_input(record, event)
        for record, event in self._read(_DESK_EVENTS, APPROVAL_EVENTS):
            if get_position(record) not in deferred:
                self._follow_probes(record, event)
                self._follow_models(record, event)
        if self._probes:
            grants = [topic for topic in self._log.records.partitions if topic.startswith(GRANTS_PREFIX)]
            for record, event in self._read(_EFFECTS, DECISIONS, RESOLUTIONS, PERMITS, *grants):
                self._check_effect(record, event)
        return ProbeProgress() if self._log.newest_ms is None else self._build_progress(self._log.newest_ms)

    def _is_needed(self) -> bool:
        """Return whether the log has any trace of a probe or a model. This decodes next to nothing."""
        if self._log.since.probes != ProbeProgress():
            return True
        names = BY_MODEL.encode(), BY_PROBE.encode()
        has_name = any(name in one.value for one in self._log.records.iter_records(APPROVAL_EVENTS) for name in names)
        return has_name or any(self._read((ev.ProbePlanted, *_MEASURING_EVENTS), REQUESTS, APPROVAL_EVENTS))

    def _read(self, classes: tuple[type[Any], ...], *topics: str) -> Iterator[tuple[Record, Any]]:
        return iter_entries(self._codec, self._log.records.iter_records(*topics), classes)

    def _build_progress(self, newest_ms: int) -> ProbeProgress:
        # A probe that has just ended is kept, because other topics may not have been read as far as the desk's journal.
        planted = {
            name: probe
            for name, probe in self._probes.items()
            if probe.revealed_ms is None or probe.revealed_ms + CLOCK_SKEW_MS_MAX >= newest_ms
        }
        sign_offs = {key: sign_off for key, sign_off in self._sign_offs.items() if key in self._scores}
        return ProbeProgress(planted, dict(self._requests), self._scores, sign_offs)

    def _on_input(self, record: Record, event: ev.ProbePlanted | ev.ApprovalRequest) -> None:
        if isinstance(event, ev.ApprovalRequest):
            if event.model_id is not None and event.request_id not in self._probes:
                needs_person = event.kind != "intent" or event.tier in (None, "high") or bool(event.thresholds)
                self._requests[event.request_id] = ModelRequest(event.model_id, event.model_rules, needs_person)
        elif _name_probe(event) in self._probes:
            self._report.add_fault("probe_result", record, "this probe was planted twice")
        else:
            self._probes[_name_probe(event)] = PlantedProbe(event.source_id, event.flaw)

    # --- probes

    def _check_effect(self, record: Record, event: Any) -> None:
        request_id = event.permit_id if isinstance(event, ev.PermitEvent) else event.request_id
        if request_id is not None and request_id in self._probes:
            message = f"this `{type(event).__name__}` names the probe `{request_id}`, which must have no effect"
            self._report.add_fault("probe_effect", record, message)

    def _follow_probes(self, record: Record, event: ev.Event) -> None:
        fault = None
        if isinstance(event, ev.VerdictAccepted):
            self._check_effect(record, event)
        elif isinstance(event, ev.RequestOpened) and event.is_probe != (event.request_id in self._probes):
            fault = "the gate and the desk disagree on whether this request is a probe"
        elif isinstance(event, ev.ProbeRevealed):
            fault = self._reveal(record, event)
        elif isinstance(event, ev.Resolved):
            fault = _find_end_fault(event, self._probes.get(event.request_id))
        if fault:
            self._report.add_fault("probe_result", record, fault)

    def _reveal(self, record: Record, event: ev.ProbeRevealed) -> str | None:
        """Mark a probe as revealed. Return why it cannot be, or None."""
        probe = self._probes.get(_name_probe(event))
        if probe is None or (probe.source_id, probe.flaw) != (event.source_id, event.flaw):
            return "no such probe was planted and is still open"
        if probe.revealed_ms is not None:
            return "this probe was revealed twice"
        self._probes[_name_probe(event)] = probe._replace(revealed_ms=record.timestamp_ms)
        return None

    # --- models

    def _follow_models(self, record: Record, event: ev.Event) -> None:
        if isinstance(event, (ev.ModelAnswered, ev.VerdictAccepted)):
            self._last_answer = event
        elif isinstance(event, ev.SignOffRequested):
            self._sign_offs[event.model_id, event.rule] = SignOff(event.request_id)
        elif isinstance(event, ev.ScoresRecorded):
            self._on_scores(event)
        elif isinstance(event, ev.Resolved):
            if event.outcome == "approved":
                self._on_approval(record, event)
            self._requests.pop(event.request_id, None)

    def _on_scores(self, event: ev.ScoresRecorded) -> None:
        if event.replaces_all:
            self._scores.clear()
        for score in event.scores:
            if score.kind != "model":
                continue
            key = score.name, score.rule
            before, self._scores[key] = self._scores.get(key, score), score
            has_changed = (before.terms_digest, before.fingerprint) != (score.terms_digest, score.fingerprint)
            if score.status == "shadow" or has_changed:  # the model starts again, so it needs a new sign-off
                self._sign_offs.pop(key, None)

    def _on_approval(self, record: Record, resolved: ev.Resolved) -> None:
        answer, by = self._last_answer, resolved.by or ""
        if answer is not None and (answer.request_id, answer.cause) != (resolved.request_id, resolved.cause):
            answer = None
        if by.startswith(BY_MODEL) or isinstance(answer, ev.ModelAnswered):
            if fault := self._find_authority_fault(resolved, answer):
                self._report.add_fault("model_authority", record, f"a model approved this request, but {fault}")
        elif resolved.kind == "level" and answer is not None:
            is_by_person = (answer.verdict, answer.approver_id) == ("approve", by) and not by.startswith(NOT_A_PERSON)
            for key, sign_off in self._sign_offs.items():
                if sign_off.request_id == resolved.request_id:
                    self._sign_offs[key] = SignOff(resolved.request_id, is_approved=is_by_person)

    def _find_authority_fault(self, resolved: ev.Resolved, answer: ev.Event | None) -> str | None:
        request = self._requests.get(resolved.request_id)
        if request is None or not request.rules or resolved.by != BY_MODEL + request.model_id:
            return f"the gate has not offered it to `{resolved.by}`"
        if request.needs_person:
            return "it is high-risk, or needs people for another reason"
        if not isinstance(answer, ev.ModelAnswered) or (answer.model_id, answer.answer) != (
            request.model_id,
            "approve",
        ):
            return "the desk has recorded no such answer"
        control = self._log.history.get_control("desk", resolved.control_offset)
        for rule in request.rules:
            score, sign_off = self._scores.get((request.model_id, rule)), self._sign_offs.get((request.model_id, rule))
            if score is None or score.status != "trusted":
                return f"the model was not trusted under `{rule}`"
            if sign_off is None or not sign_off.is_approved or sign_off.request_id not in answer.sign_off_ids:
                return f"no person had signed off the model under `{rule}`"
            is_current = control is not None and control.is_ready and control.policy.is_score_current(score)
            if not is_current or score.fingerprint != answer.fingerprint:
                return f"the model, its prompt or `{rule}` had changed since the sign-off"
        return None


def _name_probe(event: ev.ProbePlanted | ev.ProbeRevealed) -> str:
    return event.request_id or f"skipped/{event.source_id}"


def _find_end_fault(resolved: ev.Resolved, probe: PlantedProbe | None) -> str | None:
    if probe is None:
        return "this request has ended as a probe, but was not planted" if resolved.by == BY_PROBE else None
    if probe.revealed_ms is None:
        return "this probe has ended without being revealed"
    if (resolved.outcome, resolved.by) != ("withdrawn", BY_PROBE):
        return "this probe has ended as if it were a real request"
    return None
