"""Try each candidate change on all past jobs, and suggest the changes that help and are safe. Pure.

A *question* is a job that waits for a person. An *objection* is a job that people denied or found wrong. A looser
change is suggested only if it saves questions and weakens nothing that stops an objection. A stricter change is
suggested only if it stops an objection without adding too many questions.

A looser change is found from its first few jobs, and then tested on the jobs that came later. Suppose that people
approved the same address 12 times, in different conversations. The first 2 approvals lead to the candidate. The other
10 show, with 95 % confidence, that people would deny at most 26 % of such calls. This bound is one-sided and exact
(Clopper and Pearson, 1934). It is valid only if future calls are like those 10.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.policies.authoring.edits import Edit, edit_documents
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_documents
from sluicegate.policies.suggestions.candidates import Candidate, CandidateFinder, SuggestionKind
from sluicegate.policies.suggestions.cases import build_cases
from sluicegate.policies.suggestions.history import (
    AGREEING,
    OBJECTING,
    Outcome,
    PastJob,
    find_outcome,
    iter_distinct,
)
from sluicegate.policies.trust.statistics import compute_upper_bound
from sluicegate.schemas.errors import BadInput

CONFIDENCE: Final = Fraction(95, 100)
QUESTIONS_PER_OBJECTION_MAX: Final = 20
"""A stricter change that would have asked more often than this for each wrong job is too blunt."""
CANDIDATES_MAX: Final = 60
"""How many looser and how many stricter changes are tried. Each needs the policy compiled again."""


class Suggestion(msgspec.Struct, frozen=True, kw_only=True):
    """One change, and what it would have done on its own."""

    id: str
    """A hash of the edits, so the same change always has the same id."""
    kind: SuggestionKind
    subject: str
    """What the change is about, such as a target or a program. It may quote text from an agent."""
    topics: list[str]
    """The topics of the jobs that it decides differently."""
    edits: list[Edit]
    cases: list[dict[str, Any]]
    questions_saved: int
    """Negative if it asks more."""
    objections_met: int = 0
    """For a stricter change: how many jobs that people denied or found wrong it decides more strictly."""
    found_on: int = 0
    """How many jobs led to the change."""
    checked_on: int = 0
    """How many later, answered questions the change would have saved. Repeats in one conversation count once."""
    checked_by: str = ""
    """The `Opinion` of those later questions: `approved`, `confirmed` or `assumed`."""
    denied_share_max: float | None = None
    """For a looser change: the upper bound, at `CONFIDENCE`, on the share of such calls that people would deny."""


class SuggestionReport(msgspec.Struct, frozen=True, kw_only=True):
    """The suggestions for one policy: the stricter ones first, then by the questions that they save."""

    policy_snapshot: str
    jobs: int
    questions: int
    questions_after: int
    """How many questions remain if all suggestions are applied."""
    opinions: dict[str, int]
    """The questions, by `Opinion`."""
    suggestions: list[Suggestion]
    rejected: int
    """Looser changes that would have weakened what stops a job that people objected to, or a rule for another agent."""
    unreadable_objections: int = 0
    """Jobs that people objected to and that could not be judged again, so no suggestion was tried on them."""
    is_cut: bool = False
    """Whether older history was not read."""


class _Trial(NamedTuple):
    """A candidate, the policy with its edits, and the new outcomes of the jobs whose outcome has changed."""

    candidate: Candidate
    policy: CompiledPolicy
    changed: Mapping[PastJob, Outcome]


def suggest_changes(bundle: Bundle, jobs: Iterable[PastJob]) -> SuggestionReport:
    """Return what the history of a policy suggests. The subjects of ``jobs`` are those of this policy."""
    return _Evaluation(bundle, sorted(jobs, key=lambda job: job.at_ms)).build_report()


def _is_question(job: PastJob, outcome: Outcome) -> bool:
    return outcome.decision == "REQUIRE_APPROVAL" and job.opinion != "permitted"


class _Evaluation:
    """One search for suggestions. ``jobs`` must be sorted by time."""

    def __init__(self, bundle: Bundle, jobs: Sequence[PastJob]) -> None:
        self._bundle, self._policy = bundle, compile_bundle(bundle)
        self._outcomes = {job: find_outcome(self._policy, job, is_changed=False) for job in jobs}
        self._order = {job: index for index, job in enumerate(jobs)}
        self._stopped = [job for job, outcome in self._outcomes.items() if not outcome.runs]
        self._rejected = 0

    def build_report(self) -> SuggestionReport:
        found = CandidateFinder(self._bundle, self._policy, self._outcomes)
        distinct = {msgspec.json.encode(candidate.edits): candidate for candidate in found}.values()
        candidates = [candidate for candidate in distinct if not self._policy.has_secret(candidate.subject)]
        stricter = self._choose_stricter([one for one in candidates if one.is_stricter][-CANDIDATES_MAX:])
        looser = self._choose_looser([one for one in candidates if not one.is_stricter], stricter)
        edits = [edit for trial in (*stricter, *looser) for edit in trial.candidate.edits]
        policy = self._compile(edits) or self._policy
        after = self._outcomes | self._find_changes(policy, self._outcomes if stricter else self._stopped)
        questions = [job for job, outcome in self._outcomes.items() if _is_question(job, outcome)]
        return SuggestionReport(
            policy_snapshot=self._policy.snapshot_name,
            jobs=len(self._outcomes),
            questions=len(questions),
            questions_after=sum(_is_question(job, outcome) for job, outcome in after.items()),
            opinions=dict(Counter(job.opinion for job in questions).most_common()),
            suggestions=[*map(self._describe, [*stricter, *looser])],
            rejected=self._rejected,
        )

    def _compile(self, edits: Iterable[Edit]) -> CompiledPolicy | None:
        """Return the edited policy; None if it is not valid."""
        try:
            return compile_bundle(parse_documents(edit_documents(self._bundle.documents, edits)))
        except (PolicyFaults, BadInput):
            return None

    def _find_changes(self, policy: CompiledPolicy, jobs: Iterable[PastJob]) -> dict[PastJob, Outcome]:
        outcomes = ((job, find_outcome(policy, job)) for job in jobs)
        return {job: outcome for job, outcome in outcomes if outcome != self._outcomes[job]}

    def _try(self, candidate: Candidate, jobs: Iterable[PastJob]) -> _Trial | None:
        policy = self._compile(candidate.edits)
        return None if policy is None else _Trial(candidate, policy, self._find_changes(policy, jobs))

    def _count_saved(self, trial: _Trial) -> int:
        return sum(
            _is_question(job, self._outcomes[job]) - _is_question(job, new) for job, new in trial.changed.items()
        )

    def _list_met_objections(self, trial: _Trial) -> list[PastJob]:
        """Return the jobs that people objected to and whose decision the trial changes."""
        changed = (job for job, new in trial.changed.items() if new.decision != self._outcomes[job].decision)
        return [job for job in changed if job.opinion in OBJECTING]

    def _choose_stricter(self, candidates: Sequence[Candidate]) -> list[_Trial]:
        """Return for each objection the change that meets it with the fewest new questions."""
        trials = [trial for candidate in candidates if (trial := self._try(candidate, self._outcomes)) is not None]
        chosen: list[_Trial] = []
        met: set[PastJob] = set()
        for trial in sorted(trials, key=lambda trial: (len(trial.changed), trial.candidate.kind == "ask")):
            # Nobody can approve a denied job, so a new denial must apply only to jobs that people objected to.
            denies_more = any(
                new.decision == "DENY" and job.opinion not in OBJECTING for job, new in trial.changed.items()
            )
            loosens = any(new.runs for new in trial.changed.values())
            objections = self._list_met_objections(trial)
            asks_too_much = -self._count_saved(trial) > QUESTIONS_PER_OBJECTION_MAX * len(objections)
            if not (denies_more or loosens or asks_too_much or met.issuperset(objections)):
                chosen.append(trial)
                met.update(objections)
        return chosen

    def _weakens(self, policy: CompiledPolicy) -> bool:
        """Return whether a policy stops denying a past job, or loses a reason to hold a job that people objected to."""
        kept = (job for job in self._stopped if job.opinion in OBJECTING or self._outcomes[job].decision == "DENY")
        pairs = ((self._outcomes[job], new) for job, new in self._find_changes(policy, kept).items())
        return any(
            new.decision != "DENY" and (old.decision == "DENY" or not new.grounds >= old.grounds) for old, new in pairs
        )

    def _eases_other_agents(self, trial: _Trial) -> bool:
        """Return whether a change also lifts a rule that holds the same job only for another agent.

        The past approvals were not given under that rule, so they are no evidence for lifting it.
        """

        def list_rules(policy: CompiledPolicy, job: PastJob) -> set[tuple[str, str]]:
            judgement = policy.judge(job.rebuild_subject(policy))
            judgement = judgement.observed or judgement
            stops = judgement.decision in ("REQUIRE_APPROVAL", "DENY")
            return {(rule.layer, rule.id) for rule in judgement.rules} if stops else set()

        for job in {job.subject.topic: job for job in trial.changed}.values():
            met = list_rules(self._policy, job)
            for other in (job.for_agent(self._policy, agent_id) for agent_id in self._policy.agents):
                if list_rules(self._policy, other) - met - list_rules(trial.policy, other):
                    return True
        return False

    def _choose_looser(self, candidates: Sequence[Candidate], stricter: Sequence[_Trial]) -> list[_Trial]:
        """Return the looser changes that are safe alone and together.

        Each of them must save a question that came after its evidence, and change a job that no change chosen before it
        has changed.
        """
        mentions = Counter(effect.scope for job in self._stopped for effect in job.serious_effects)

        def estimate(candidate: Candidate) -> int:
            is_threshold = candidate.kind == "threshold"
            return len(self._stopped) if is_threshold else mentions[candidate.subject] or len(candidate.evidence)

        trials = []
        for candidate in sorted(candidates, key=estimate, reverse=True)[:CANDIDATES_MAX]:
            trial = self._try(candidate, self._stopped)
            if trial is not None and (self._weakens(trial.policy) or self._eases_other_agents(trial)):
                self._rejected += 1
            elif trial is not None and self._list_later(trial):
                trials.append(trial)
        chosen: list[_Trial] = []
        spared: set[PastJob] = set()
        replaced = {
            (edit.file, edit.path) for one in stricter for edit in one.candidate.edits if edit.kind == "replace"
        }
        # If two changes save equally many questions, prefer the longer subject, which is the narrower one.
        for trial in sorted(trials, key=lambda trial: (-self._count_saved(trial), -len(trial.candidate.subject))):
            if spared.issuperset(trial.changed):
                continue
            if any((edit.file, edit.path) in replaced for edit in trial.candidate.edits):
                continue  # a stricter suggestion changes the same value
            together = self._compile(edit for one in (*chosen, trial) for edit in one.candidate.edits)
            if together is not None and not self._weakens(together):
                chosen.append(trial)
                spared.update(trial.changed)
        return chosen

    def _list_later(self, trial: _Trial) -> list[PastJob]:
        """Return the saved questions that came after the candidate's evidence.

        Only those with the strongest opinion among them are returned: `approved`, else `confirmed`, else `assumed`.
        """
        last = max(self._order[job] for job in trial.candidate.evidence)
        spared = iter_distinct(job for job, new in trial.changed.items() if new.runs)
        later = [job for job in spared if self._order[job] > last]
        by_opinion = ([job for job in later if job.opinion == opinion] for opinion in AGREEING)
        return next(filter(None, by_opinion), [])

    def _describe(self, trial: _Trial) -> Suggestion:
        candidate = trial.candidate
        later = [] if candidate.is_stricter else self._list_later(trial)
        return Suggestion(
            id=hashlib.sha256(msgspec.json.encode(candidate.edits)).hexdigest()[:8],
            kind=candidate.kind,
            subject=candidate.subject,
            topics=sorted({job.subject.topic for job in trial.changed}),
            edits=[*candidate.edits],
            cases=build_cases(self._policy, trial.policy, candidate, trial.changed),
            questions_saved=self._count_saved(trial),
            objections_met=len(self._list_met_objections(trial)),
            found_on=len(candidate.evidence),
            checked_on=len(later),
            checked_by=later[0].opinion if later else "",
            # The count of denials is 0, because a change that lets a denied job run is never suggested.
            denied_share_max=float(compute_upper_bound(0, len(later), CONFIDENCE)) if later else None,
        )
