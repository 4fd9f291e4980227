"""Find the policy changes that past jobs speak for. `evaluate` then tries each of these candidates. Pure.

    what happened                                          candidate
    a target was approved in two conversations             add it to a list of known targets
    an unknown program was approved in two conversations   add it to the table of programs
    it was followed by commands that the table knows       add it to the table as a wrapper
    jobs above a threshold were approved                   raise the threshold
    similar jobs were denied in three conversations        add a rule that denies them
    a job ran without approval and was found wrong         remove a target, lower a threshold, or add a rule that asks

Each candidate is only as broad as its evidence, and repetition does not broaden it. If one web page was approved a
hundred times, the candidate is that page and not its host.
"""

from __future__ import annotations

import json
import math
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from sluicegate.files.names import to_topic_segment
from sluicegate.policies.authoring.edits import Edit
from sluicegate.policies.calls.command_scopes import SHARED_BRANCH
from sluicegate.policies.calls.effects import KINDS, get_rank
from sluicegate.policies.calls.programs import Invocation, Value
from sluicegate.policies.parsing.json_paths import parse_json_path
from sluicegate.policies.parsing.normal_forms import Url, parse_url
from sluicegate.policies.rules.matching import StaticMatch
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.suggestions.history import AGREEING, OBJECTING, Outcome, PastJob, count_occasions
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.paths import read_path

OCCASIONS_MIN: Final = 2
"""In how many conversations people must have agreed before a change is found."""
PAGES_MIN: Final = 3
"""How many different parts of a folder or a host must have been approved before all of it is suggested."""
THRESHOLD_FACTOR_MAX: Final = 2
DENIALS_MIN: Final = 3
RULE_FILES: Final = {"ask": "found-wrong.yaml", "deny": "always-denied.yaml"}
PROGRAMS_FILE: Final = "programs.yaml"
_FIXED_FACTS: Final = ("confidence", "anomaly_score", "retry_count")
"""Facts whose thresholds are never moved. They describe the agent's behaviour, which an approval does not vouch for."""
_COMMAND_END: Final = re.compile(r"[;&|\n)]|\d?[<>]")
_OPTION: Final = re.compile(r"(-[A-Za-z]|-[a-z]{2,3}|--[a-z]+(?:-[a-z]+)*)(=.*)?")
"""Matches an option of a command. A longer word after one dash is left out, because it may contain a password."""
_UNCLEAR_ARGUMENT: Final = r".*[,:@\s].*|(.*=)?\d+(\.\d+){3}.*|.*\.(com|net|org|io)(/.*)?"
"""Matches arguments that stay unknown: lists, which could hide a path; sentences, which could be code; addresses."""
_NOT_ONE_FILE: Final = r"[^-.][^.]*|.*/[^.]*|(.*/)?\.+|.*[*?].*"
"""Matches arguments that may not be a single file: a bare word, which could be a subcommand; folders; wildcards."""
_PROGRAM_NAME: Final = re.compile(r"[\w.-]+(?: [a-z]+(?:[:_-][a-z]+)*)*")
_PRIVATE_HOST: Final = re.compile(r"\A[^.]*\Z|\A[\d.]+\Z|\A\[|\.(?:localhost|local|internal)\Z|hooks?\.")
"""Matches local hosts and hosts of webhooks, which are never suggested.

Local services often trust whoever reaches them, and the URL of a webhook is its password.
"""
_SHARED_HOST: Final = re.compile(r"[^/]*\.(?:amazonaws\.com|googleapis\.com|google\.com|windows\.net)")
"""Matches hosts on which anybody can rent a folder and read the requests for it. No such host is suggested whole."""
_PRIVATE_PATH: Final = re.compile(r"[@?%]|hook|(?=[A-Za-z]*\d)(?=\d*[A-Za-z])[A-Za-z\d]{12}")
"""Matches the path of a URL that may contain a secret or personal data, such as a query or a long token."""

SuggestionKind = Literal[
    "target", "program", "wrapper", "command", "threshold", "lower_threshold", "remove_target", "ask", "deny"
]


class Candidate(NamedTuple):
    """A possible change. ``evidence`` are the jobs that led to it, oldest first; ``subject`` says what it is about."""

    kind: SuggestionKind
    subject: str
    edits: tuple[Edit, ...]
    evidence: Sequence[PastJob]

    @property
    def is_stricter(self) -> bool:
        """Whether the change stops more jobs, rather than letting more jobs run."""
        return self.kind not in ("target", "program", "wrapper", "command", "threshold")


class Threshold(NamedTuple):
    """A number in a rule's match, such as `amount_usd_above: 100`. The higher it is, the more jobs run."""

    file: str
    path: tuple[str | int, ...]
    rule: str
    fact: str
    value: float
    is_inclusive: bool
    """Whether a job with exactly this value runs."""
    match: StaticMatch

    def read(self, job: PastJob) -> float:
        """Return a job's value of the fact; -1 if it has none, or if the rule is not about its topic."""
        value = job.subject.facts.get(self.fact)
        is_matched = self.match.matches_topic(job.subject.topic)
        return float(value) if is_matched and value is not None and not isinstance(value, bool) else -1

    def move(self, kind: SuggestionKind, value: float, evidence: Sequence[PastJob]) -> Candidate:
        """Return the candidate that changes this threshold to ``value``."""
        number = int(value) if value == int(value) else value
        subject = f"{self.path[-1]} of {self.rule}: {self.value:.10g} → {number:.10g}"
        return Candidate(kind, subject, (Edit(self.file, "replace", self.path, number),), evidence)


def _take_first_evidence(jobs: Sequence[PastJob]) -> Sequence[PastJob]:
    """Return the shortest run of first jobs that spans `OCCASIONS_MIN` conversations; empty if there are too few."""
    occasions = set()
    for index, job in enumerate(jobs):
        occasions.add(job.occasion)
        if len(occasions) >= OCCASIONS_MIN:
            return jobs[: index + 1]
    return ()


class CandidateFinder:
    """Finds the candidates of one policy. ``outcomes`` has its decision on each job, oldest first."""

    def __init__(self, bundle: Bundle, policy: CompiledPolicy, outcomes: Mapping[PastJob, Outcome]) -> None:
        self._bundle, self._policy, self._outcomes = bundle, policy, outcomes
        self._held = [job for job, outcome in outcomes.items() if outcome.decision == "REQUIRE_APPROVAL"]
        self._agreed = [job for job in self._held if job.opinion in AGREEING]

    def __iter__(self) -> Iterator[Candidate]:
        yield from self._iter_targets()
        wrappers = [*self._iter_wrappers()]
        yield from wrappers
        # An entry for `rtk git` as a program would hide what git does.
        wrapping = {wrapper.subject.split()[0] for wrapper in wrappers}
        yield from (program for program in self._iter_programs() if program.subject.split()[0] not in wrapping)
        yield from self._iter_commands()
        yield from self._iter_higher_thresholds()
        yield from self._iter_denials()
        for job, outcome in self._outcomes.items():
            if job.opinion == "wrong" and outcome.runs:
                yield from self._iter_repairs(job)

    def _iter_effects(self, kind: str, scope_kind: str) -> Iterator[tuple[PastJob, Effect]]:
        effects = ((job, effect) for job in self._agreed for effect in job.subject.effects)
        return ((job, effect) for job, effect in effects if (effect.kind, effect.scope_kind) == (kind, scope_kind))

    # --- targets

    def _iter_targets(self) -> Iterator[Candidate]:
        """Yield the targets that people agreed to, and the folders or hosts in which they agreed to several pages."""
        jobs: defaultdict[tuple[str, str], list[PastJob]] = defaultdict(list)
        pages: defaultdict[tuple[str, str], dict[str, PastJob]] = defaultdict(dict)
        for job, effect in self._iter_effects("unknown_target", "target"):
            url = parse_url(effect.scope) if effect.scope.startswith(("http://", "https://")) else None
            if url is not None and _PRIVATE_HOST.search(url.host):
                continue
            for entry in effect.scope.split(", ") if "@" in effect.scope and url is None else [effect.scope]:
                if _is_exact_entry(entry, url):
                    jobs[job.subject.topic, entry].append(job)
            for folder, part in _list_folders(url) if url else ():
                if not _SHARED_HOST.fullmatch(folder):
                    pages[job.subject.topic, folder].setdefault(part, job)
        found = {key: _take_first_evidence(approved) for key, approved in jobs.items()}
        for key, by_part in pages.items():
            first_jobs = [*by_part.values()]  # one job for each different part of the folder
            prefixes = (first_jobs[:count] for count in range(PAGES_MIN, len(first_jobs) + 1))
            sufficient = (prefix for prefix in prefixes if count_occasions(prefix) >= PAGES_MIN)
            found[key] = found.get(key) or next(sufficient, ())
        for (topic, entry), evidence in found.items():
            if evidence and not ("://" in entry and _PRIVATE_PATH.search(entry.split("/", 3)[-1])):
                yield Candidate("target", entry, self._add_target(topic, entry), evidence)

    def _add_target(self, topic: str, entry: str) -> tuple[Edit, ...]:
        """Return the edits that make a target known for a tool.

        If the tool's lists also serve tools that could do more with the target, the tool gets a new list of its own.
        """
        names = [name for name in self._policy.get_action(topic).known_targets if self._is_as_narrow(name, topic)]

        def count_alike(name: str) -> int:
            return sum(_classify_entry(other) == _classify_entry(entry) for other in self._bundle.lists[name])

        name = max(names, key=count_alike, default=None)
        if name is not None:
            return (Edit(self._find_file("lists", name), "append", ("lists", name), entry),)
        name = f"{to_topic_segment(topic.removeprefix('job.').replace('.', '-'))}-targets"[-64:]
        action = {"topics": [topic], "known_targets": [name]}
        return (
            Edit(f"{name}.yaml", "append", ("lists", name), entry),
            Edit(self._find_file("actions"), "append", ("actions",), action),
        )

    def _is_as_narrow(self, list_name: str, topic: str) -> bool:
        """Return whether a list serves only this tool, or only tools that read URLs."""
        topics = {pattern.replace("*", "x") for entry in self._bundle.actions.actions for pattern in entry.topics}
        actions = (self._policy.get_action(other) for other in sorted(topics - {topic}))
        others = [action for action in actions if list_name in action.known_targets and action.reads_arguments]
        return not (others and any(action.targets for action in (*others, self._policy.get_action(topic))))

    def _find_file(self, key: str, name: str | None = None) -> str:
        """Return the file that has this top-level key and, if given, ``name`` below it. Return "" if there is none."""
        files = (
            file
            for file, document in self._bundle.documents.items()
            if isinstance(document, dict) and key in document and (name is None or name in document[key])  # type: ignore[operator]
        )
        return next(files, "")

    # --- programs

    def _iter_wrappers(self) -> Iterator[Candidate]:
        """Yield entries for unknown programs that people agreed to run in front of known commands."""
        knowledge = self._policy.knowledge
        uses: defaultdict[str, list[tuple[PastJob, list[str]]]] = defaultdict(list)
        for job in self._agreed:
            for effect in job.subject.effects:
                if effect.kind == "unknown_program" and " " not in effect.subject:
                    words = _list_arguments(job, effect, effect.subject)
                    uses[effect.subject].append((job, words))
                    if words and words[0] not in knowledge.programs:  # as in `doppler run -- make`
                        uses[f"{effect.subject} {words[0]}"].append((job, words[1:]))
        for name, found in uses.items():
            matches = [(job, self._match_wrapped(words)) for job, words in found]
            known = [(job, match) for job, match in matches if match is not None]
            # `ls` or `rm` may be the program's own subcommand, but `git status` and `make` hardly are.
            clear = [job for job, match in known if " " in match.name or match.effect == "run_code"]
            evidence = _take_first_evidence(clear)
            is_risky = not knowledge.risky_words.isdisjoint(re.findall("[a-z]+", name.lower()))
            if evidence and 2 * len(known) > len(found) and not is_risky and _PROGRAM_NAME.fullmatch(name):
                entry = {"commands": [name], "arguments": "command"}
                edit = Edit(self._find_file("programs") or PROGRAMS_FILE, "append", ("programs",), entry)
                yield Candidate("wrapper", name, (edit,), evidence)

    def _match_wrapped(self, words: Sequence[str]) -> Invocation | None:
        """Return the known command that these words are, with or without a `--` in front."""
        values = [Value(word) for word in (words[1:] if words and words[0] == "--" else words)]
        match = self._policy.knowledge.programs.match(values[0], values[1:]) if values else None
        return match if isinstance(match, Invocation) else None

    def _iter_programs(self) -> Iterator[Candidate]:
        """Yield entries for the table of programs, for unknown programs that people agreed to run."""
        uses: defaultdict[str, list[tuple[PastJob, Effect]]] = defaultdict(list)
        for kind in ("program", "command"):
            for job, effect in self._iter_effects("unknown_program", kind):
                name = re.split(" [-+]" if kind == "program" else " ", effect.scope)[0]
                uses[name].append((job, effect))
        file = self._find_file("programs") or PROGRAMS_FILE
        knowledge = self._policy.knowledge
        for name, found in uses.items():
            evidence = _take_first_evidence([job for job, _ in found])
            is_risky = not knowledge.risky_words.isdisjoint(re.findall("[a-z]+", name.lower()))
            if evidence and not is_risky and _PROGRAM_NAME.fullmatch(name) and name not in knowledge.programs:
                words = [word for job, effect in found[: len(evidence)] for word in _list_arguments(job, effect, name)]
                edit = Edit(file, "append", ("programs",), _build_program_entry(name, words))
                yield Candidate("program", name, (edit,), evidence)

    def _iter_commands(self) -> Iterator[Candidate]:
        """Yield copies of entries such as `gh pr comment` without the tag `publish`. Their stricter variants stay."""
        uses: defaultdict[str, list[PastJob]] = defaultdict(list)
        for job, effect in self._iter_effects("publish", "program") if "publish" in self._policy.permits.tags else ():
            uses[effect.scope].append(job)
        for name, jobs in uses.items():
            if name.startswith("git push "):
                yield from self._iter_pushes(name, jobs)
                continue
            program, *words = (Value(word, 0, 0) for word in name.split())
            match = self._policy.knowledge.programs.match(program, words)
            if isinstance(match, Invocation) and (evidence := _take_first_evidence(jobs)):
                entry = match.entry.model_dump(
                    by_alias=True, exclude_defaults=True, exclude={"examples", "other_options"}
                )
                entry = {"commands": [], **entry} | {"commands": [name], "effect": "run_code", "stdin": "none"}
                # Only the usage that a permit for this program would cover. `run_code` keeps it in the workspace.
                plain = match.entry.list_plain_options()
                entry["options"] = " ".join(option + "/(?s).*/" * option.endswith("=") for option in plain)
                arguments = entry.get("arguments", "")
                entry["arguments"] = arguments if arguments.startswith("/") else r"/\d+/..."
                for variant in entry.get("variants", ()):
                    if variant.keys() & {"if_any", "with"}:
                        variant.setdefault("effect", "publish")
                edit = Edit(self._find_file("programs") or PROGRAMS_FILE, "append", ("programs",), entry)
                yield Candidate("command", name, (edit,), evidence)

    def _iter_pushes(self, name: str, jobs: Sequence[PastJob]) -> Iterator[Candidate]:
        """Yield an entry that lets `git push` run for one remote and one ordinary branch, and for nothing else."""
        remote = name.removeprefix("git push ")
        match = self._policy.knowledge.programs.match(Value("git"), [Value("push"), Value(remote), Value("branch")])
        if isinstance(match, Invocation) and (evidence := _take_first_evidence(jobs)):
            entry = match.entry.model_dump(by_alias=True, exclude_defaults=True, exclude={"examples"})
            stricter = [variant for variant in entry.get("variants", ()) if "if_any" in variant]
            others = [variant for variant in entry.get("variants", ()) if "if_any" not in variant]
            shared = {"if_any": f"(?i)(.*/)?head|tag|--tags|--follow-tags|{SHARED_BRANCH}", "effect": "publish"}
            plain = {"effect": "run_code", "arguments": rf"/{remote}/ /\w[\w./-]*/"}
            stricter += [shared] * (shared not in stricter)
            entry |= {"stdin": "none", "variants": [*stricter, plain, *others]}
            edit = Edit(self._find_file("programs") or PROGRAMS_FILE, "append", ("programs",), entry)
            yield Candidate("command", name, (edit,), evidence)

    # --- thresholds

    def _iter_thresholds(self) -> Iterator[Threshold]:
        """Yield the `_above` thresholds of rules that ask, and the `_below` thresholds of rules that allow."""
        for name, layer in self._bundle.layers.items():
            document: Any = self._bundle.documents[layer.file]
            for index, rule in enumerate(document["rules"]):
                suffix = {"require_approval": "_above", "deny": None}.get(rule["decision"], "_below")
                for key, value in rule["match"].items():
                    fact = key.removesuffix(suffix or "")
                    if fact != key and fact not in _FIXED_FACTS and value > 0:
                        path, rule_name = ("rules", index, "match", key), f"{name}/{rule.get('id', index)}"
                        match = StaticMatch.from_document(layer.document.rules[index].match)
                        yield Threshold(layer.file, path, rule_name, fact, value, suffix == "_above", match)

    def _iter_higher_thresholds(self) -> Iterator[Candidate]:
        """Yield higher thresholds that stay below every value that people objected to.

        The new threshold is the highest value that two conversations reached, but at most `THRESHOLD_FACTOR_MAX` times
        the old threshold. Only the earlier half of the agreed jobs is used if that is enough evidence, so that later
        jobs can test the change.
        """
        for threshold in self._iter_thresholds():
            values = {job: value for job in self._held if (value := threshold.read(job)) >= threshold.value}
            objected = min((value for job, value in values.items() if job.opinion in OBJECTING), default=float("inf"))
            highest = threshold.value * THRESHOLD_FACTOR_MAX
            agreed = [job for job, value in values.items() if job.opinion in AGREEING and value < objected]
            evidence = agreed[: max(len(_take_first_evidence(agreed)), len(agreed) // 2)]
            reached = _take_first_evidence(sorted(evidence, key=lambda job: -values[job]))
            if reached and (value := min(values[reached[-1]], highest)) > threshold.value:
                yield threshold.move("threshold", value, evidence)

    # --- stricter

    def _iter_denials(self) -> Iterator[Candidate]:
        """Yield a rule that denies what people keep denying, so that they are not asked until one of them gives in."""
        groups: defaultdict[str, list[PastJob]] = defaultdict(list)
        for job in self._held:
            if job.opinion in OBJECTING:
                groups[json.dumps(_build_match(job))].append(job)
        for jobs in groups.values():
            if count_occasions(jobs) >= DENIALS_MIN:
                yield self._add_rule("deny", jobs)

    def _iter_repairs(self, job: PastJob) -> Iterator[Candidate]:
        """Yield changes that might have stopped a job which ran unasked and was found wrong."""
        text = json.dumps(job.payload, ensure_ascii=False).casefold()
        for name in self._policy.get_action(job.subject.topic).known_targets:
            for entry in self._bundle.lists[name]:
                if entry.casefold().removeprefix("*.").rpartition("://")[2] in text:
                    edit = Edit(self._find_file("lists", name), "remove", ("lists", name), entry)
                    yield Candidate("remove_target", entry, (edit,), [job])
        for threshold in self._iter_thresholds():
            if 1 <= (value := threshold.read(job)) <= threshold.value:
                yield threshold.move(
                    "lower_threshold", math.ceil(value) - 1 if threshold.is_inclusive else value, [job]
                )
        yield self._add_rule("ask", [job])

    def _add_rule(self, kind: Literal["ask", "deny"], jobs: Sequence[PastJob]) -> Candidate:
        match = _build_match(jobs[0])
        words = [*match["topics"], *match.get("risk_tags", ())]
        rule = {
            "id": "-".join([kind, *words]).replace("job.", "", 1)[:64],
            "match": match,
            "decision": "deny" if kind == "deny" else "require_approval",
            "reason": "People have denied this again and again" if kind == "deny" else "Such a job was found wrong",
        }
        # The rule goes into a layer of its own, because the strictest layer wins. In an existing layer, an earlier
        # rule could match first.
        edit = Edit(RULE_FILES[kind], "append", ("rules",), rule)
        return Candidate(kind, " with ".join(words), (edit,), jobs)


def _build_match(job: PastJob) -> dict[str, list[str]]:
    """Return a match for a job's topic and its most serious effect."""
    effect = min(job.subject.effects, key=get_rank, default=None)
    return {"topics": [job.subject.topic]} | ({} if effect is None else {"risk_tags": [KINDS[effect.kind].tag]})


def _classify_entry(entry: str) -> str:
    if "@" in entry:
        return "address"
    return "site" if "." in entry else "name"


def _is_exact_entry(entry: str, url: Url | None) -> bool:
    """Return whether a list entry would mean only this target. A host's front page would cover the whole host."""
    if url is not None:
        return bool(url.rest or url.path.strip("/"))
    return not entry.startswith(("@", "*.")) and ("@" in entry or " " in entry or not {".", ":"} & {*entry})


def _list_folders(url: Url) -> Iterator[tuple[str, str]]:
    """Yield each folder above a page, and its host, each with the next part of the page's path."""
    parts = [part for part in url.path.split("/") if part]
    origin = f"{url.scheme}://{url.host}{f':{url.port}' if url.port else ''}"
    for depth, part in enumerate(parts):
        yield "/".join([origin, *parts[:depth]]) if depth or url.port else url.host, part


def _list_arguments(job: PastJob, effect: Effect, name: str) -> list[str]:
    """Return the words after a program and its subcommand. They are exact only if the effect has a scope."""
    command = str(read_path(job.payload, parse_json_path(effect.argument) or ()))
    last = name.rpartition(" ")[2]
    words = _COMMAND_END.split(command[effect.start :], maxsplit=1)[0].split()
    return [word.strip("'\"") for word in words[words.index(last) + 1 :]] if last in words else []


def _build_program_entry(name: str, words: Sequence[str]) -> dict[str, Any]:
    """Return an entry for the options and the kind of arguments that were seen. Files count as written."""
    options = sorted({match[1] + "=write" * bool(match[2]) for match in map(_OPTION.fullmatch, words) if match})
    arguments = [word for word in words if not word.startswith("-")]
    entry: dict[str, Any] = {"commands": [name], "effect": "run_code", "stdin": "none"}
    entry |= {"options": " ".join(options)} if options else {}
    has_subcommand = " " in name
    if has_subcommand and arguments and all(re.fullmatch(r"\w[\w-]*", word) for word in arguments):
        return entry | {"arguments": r"/\w[\w-]*/..."}
    files = {word for word in arguments if re.fullmatch(r"[\w./-]*\w\.[a-z]{1,5}", word)}
    if (has_subcommand and arguments) or len(files) > 1:
        unclear = _UNCLEAR_ARGUMENT if has_subcommand else f"{_NOT_ONE_FILE}|{_UNCLEAR_ARGUMENT}"
        return entry | {"arguments": "write...", "variants": [{"if_any": unclear, "effect": "unknown"}]}
    # If only one file was seen, however often, only that file is allowed. A bare word is left out, because it could
    # be a password.
    variants = [{"arguments": f"/{re.escape(file)}/"} for file in files]
    return entry | {"arguments": ""} | ({"variants": variants} if variants else {})
