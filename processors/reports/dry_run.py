"""Run the gate's own stages in memory, to find out what a policy would decide and whom it would ask. Pure.

    gate = DryGate("support-bot", policy, keys)
    job = create_job(gate, intent, submission_seq=1)
    reading, effects = gate.read(content)
    ruling = gate.judge(intent, job, reading)
    gate.ask(intent, job, ruling).asks    # "nobody" if a permit covers the job

Nothing is signed, encoded or sent, which makes this several times faster than a whole tenant in memory. The caller says
what people answered, and how each job ended.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import astuple, replace

from sluicegate.policies.calls.conversation_files import HasMark
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base.context import StepContext, WriteBuffer
from sluicegate.processors.base.control import Control
from sluicegate.processors.gate.ask import Choice, choose_whom_to_ask
from sluicegate.processors.gate.facts import ENTRY_PREFIXES, AgentHistory, get_history
from sluicegate.processors.gate.judge import Ruling, judge
from sluicegate.processors.gate.read import Content, build_reading, inspect_content
from sluicegate.processors.gate.stages import keep_title_and_tags
from sluicegate.processors.gate.state import GateState, JobEntry
from sluicegate.processors.gate.step import PROCESSOR
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.events import Event, Fact, Intent, Reading
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.state import ControlState

_HASH_KEY: Final = bytes(32)
"""Stands in for the agents' master key, which a report does not have. The hashes never leave this process."""
_NO_INPUT: Final = Record(topic="", partition=0, offset=0, timestamp_ms=0, key=b"", value=b"", headers=())
_UNKNOWN_FILES: Final = "unknown files"
"""The mark of a conversation in which a job that cannot be read has written files."""


class UnknownFiles(Exception):
    """A job's effects depend on which files an earlier job has written, and that job cannot be read."""


class _PartialHistory(AgentHistory, frozen=True):
    """A history that may lack some files. The log has only their keyed hashes, which a report cannot compare."""

    def build_mark_test(self, intent: Intent) -> HasMark:
        has_known_mark = super().build_mark_test(intent)

        def has_file_mark(mark: str) -> bool:
            is_known = has_known_mark(mark)
            if not is_known and has_known_mark(_UNKNOWN_FILES):
                raise UnknownFiles
            return is_known

        return has_file_mark


class _MemoryState(WriteBuffer):
    """A buffer with no store behind it, so it keeps everything itself."""

    def __init__(self) -> None:
        self._writes = {}

    def get(self, name: str) -> bytes | None:
        return self._writes.get(name)

    def delete(self, name: str) -> None:
        self._writes.pop(name, None)

    def delete_all(self, prefix: str) -> None:
        self._writes = {name: value for name, value in self._writes.items() if not name.startswith(prefix)}


class _TriedControl(Control):
    """A policy that was never published, without any commands."""

    def __init__(self, policy: CompiledPolicy, keys: Keyring | None, settings: StepSettings | None = None) -> None:
        super().__init__(ControlState(settings=settings or StepSettings()), "", _HASH_KEY, {}, keys=keys)
        self._policy = policy


class DryGate(StepContext[GateState]):
    """The gate's state for one agent. Any function of the gate accepts it as its context."""

    def __init__(self, agent_id: str, policy: CompiledPolicy, keys: Keyring | None = None) -> None:
        codec = Codec(get_registry(""))
        self._memory = _MemoryState()
        super().__init__(PROCESSOR, codec, _NO_INPUT, agent_id, self._memory, _TriedControl(policy, keys))

    def send(self, topic: str, key: str, event: Event, event_id: str) -> None:
        """Drop an event."""

    def advance(self, at_ms: int, policy: CompiledPolicy, settings: StepSettings | None = None) -> None:
        """Set the time and the policy. Recorded runs can overlap, so only the time of the history never goes back."""
        self.at_ms, self.state.at_ms = at_ms, max(self.state.at_ms, at_ms)
        if policy is not self.control.policy or settings not in (None, self.control.settings):
            self.control = _TriedControl(policy, self.control.keys, settings)

    def forget_history(self, fact: str) -> None:
        """Forget what earlier jobs have added to a computed fact."""
        windows = self.state.windows
        self.state.windows = {name: windows[name] for name in windows if not name.endswith(f"/{fact}")}
        if fact in ENTRY_PREFIXES:
            self._memory.delete_all(ENTRY_PREFIXES[fact])

    def read(self, content: Content) -> tuple[Reading, tuple[Effect, ...]]:
        """Return a job's reading, and its effects unencrypted for a report. Raises KeyErased and UnknownFiles."""
        history = _PartialHistory(*astuple(get_history(self)))
        findings = inspect_content(history, content)
        return build_reading(history, self.control.keys, content, findings), findings.effects

    def adopt_reading(self, intent: Intent, recorded: Reading) -> Reading:
        """Return the recorded reading of a job that cannot be read again, in a form that this gate can use."""
        if not recorded.file_marks:
            return recorded
        return replace(recorded, file_marks=[get_history(self).hash_mark(intent, _UNKNOWN_FILES)])

    def judge(
        self,
        intent: Intent,
        job: JobEntry,
        reading: Reading,
        level: int | None = None,
        supplied: Sequence[Fact] = (),
        *,
        as_enforced: bool = True,
    ) -> Ruling:
        """Judge a job and add it to the agent's history. The arguments are those of the gate's `judge`."""
        keep_title_and_tags(self, intent, job, reading)
        return judge(self, intent, job, reading, level, supplied, as_enforced=as_enforced)

    def ask(self, intent: Intent, job: JobEntry, ruling: Ruling) -> Choice:
        """Return who would be asked about a judged job. If permits cover the job, they are used."""
        if ruling.judgement.decision != "DENY":
            get_history(self).remember_files(intent, job.counted, ruling.reading.file_marks)
        choice = choose_whom_to_ask(self, intent, job, ruling)
        assert choice is not None  # no request is ever opened here, so the agent is never at its limit
        return choice
