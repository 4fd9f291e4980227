"""The table of programs, and the match of one command's words against it. Pure.

The table lists what is known to be fine. An option that it does not list makes a command unknown, because lists of bad
options leak: options can be joined, abbreviated or computed. Where an entry does name bad options (`if_any`), they are
looked for in every spelling of the words.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

from sluicegate.files.faults import suggest
from sluicegate.policies.documents.calls import ProgramEntry, Variant
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.schema_keywords import compile_regex

UNKNOWN: Final = "\ue000"
"""Stands for any text that only the running shell knows."""
SAFE_WORD: Final = "\ue001"
"""Stands for an unknown number, hash or date: it is one word, and neither an option nor a path."""
REF_NAME: Final = f"{SAFE_WORD}ref{SAFE_WORD}"
"""Stands for the name of a branch or tag. It is one word and no option, but an agent can choose it, and it can contain
`/`, `;` and `$`. So it counts as `UNKNOWN` wherever it would be a path or a piece of code."""

ROLES: Final = frozenset(
    "text read file search glob link write write_tree create delete delete_tree move destination run folder url "
    "send_url data host repository revision source task project shell sql sed awk jq".split()
)
REST_ROLES: Final = frozenset("subcommand command dev_tool env xargs find script".split())
"""Roles of all remaining words. Options after the first of them are not the program's own."""
_READING_ROLES: Final = ("read", "file", "search")
REPEAT: Final = "..."
CLUSTER_LETTERS_MAX: Final = 16
"""After how many joined letters a value that begins with a letter is still looked for."""
_DIGITS_OPTION: Final = "-#"
_OPTION: Final = re.compile(r"(?P<name>[-+][^=?\s]*)(?:(?P<mark>==|=|\?)(?P<role>\S*))?")
_USUAL_WILDCARD: Final = re.compile(r"\*+|.*(?:/.*|\.\w+)")
_ABOUT_ITSELF: Final = ("--help", "--version")


class Value(NamedTuple):
    """A word after its expansion, and where it is in the command. ``is_pattern``: the shell expands its wildcards."""

    text: str
    start: int = 0
    end: int = 0
    is_pattern: bool = False


class Use(NamedTuple):
    """A word, and what the program does with it."""

    role: str
    value: Value


class Invocation(NamedTuple):
    """A command that the table knows. ``rest`` has the words of the last use's role if that is one of `REST_ROLES`."""

    name: str
    entry: ProgramEntry
    effect: str
    uses: list[Use]
    rest: Sequence[Value] = ()
    searches_cwd: bool = False
    options: Sequence[tuple[str, str]] = ()
    """The listed options that are given, in their order, each with its value or an empty text."""
    open_words: Sequence[Value] = ()
    """The wildcards that can supply any option, as `*` does in a folder with a file named `-r`."""


class Mismatch(NamedTuple):
    """Why the table does not know a command: a kind of effect, and the word at fault."""

    kind: str
    name: str
    value: Value


class InvalidNotation(ValueError):
    """An entry's `options`, `arguments` or `if_any` cannot be read."""

    def __init__(self, key: str, message: str, fix: str) -> None:
        super().__init__(message)
        self.key, self.fix = key, fix


class _Role(NamedTuple):
    name: str
    pattern: Any = None

    def accepts(self, value: Value) -> bool:
        if self.pattern is None:
            return True
        return (
            UNKNOWN not in value.text
            and self.pattern.fullmatch(value.text.replace(SAFE_WORD, "0").encode()) is not None
        )


class _Option(NamedTuple):
    """``mark`` is empty for a flag, `=` before a value, `==` before two, and `?` before one that must be attached."""

    mark: str
    role: _Role


def _compile_pattern(key: str, pattern: str) -> Any:
    if compile_regex(pattern) is None or (compiled := compile_regex(f"(?s:{pattern})")) is None:
        raise InvalidNotation(key, f"`{pattern[:80]}` is not a regular expression of RE2", "correct it")
    return compiled


def _parse_role(key: str, text: str, allowed: frozenset[str]) -> _Role:
    if len(text) > 1 and text[0] == text[-1] == "/":
        return _Role("text", _compile_pattern(key, text[1:-1]))
    if text not in allowed:
        raise InvalidNotation(key, f"`{text[:80]}` is not a role here", suggest(text, allowed))
    return _Role(text)


def _parse_options(key: str, text: str) -> dict[str, _Option]:
    options = {}
    for word in text.split():
        if (option := _OPTION.fullmatch(word)) is None:
            raise InvalidNotation(key, f"`{word[:80]}` is not an option", "write `-n`, `--name=` or `--out=write`")
        options[option["name"]] = _Option(option["mark"] or "", _parse_role(key, option["role"] or "text", ROLES))
    return options


def _can_join(options: Iterable[str]) -> bool:
    """Return whether `-ab` means `-a -b`. It does not if an option is a word: `go -exec` is not `-e -x -e -c`."""
    return not any(len(name) > 2 and name[0] == "-" and name[1] != "-" for name in options)


def _split_cluster(text: str, options: Mapping[str, _Option]) -> tuple[list[str], str]:
    """Split a word such as `-rnA3` into its short options, and the value that is attached to the last one."""
    names = []
    for index, letter in enumerate(text[1:], 2):
        names.append(f"-{letter}")
        if (option := options.get(names[-1])) is not None and option.mark:
            return names, text[index:]
    return names, ""


def _list_attached(text: str) -> list[str]:
    """Return the values that may be attached to an unknown option: `-vf.env` may have `f.env` or `.env`."""
    if "=" in text:
        return [text.partition("=")[2]]
    letters = re.match(r"-[A-Za-z0-9]*", text)
    end = letters.end() if letters else 0
    starts = {*range(2, min(end, CLUSTER_LETTERS_MAX)), end}
    return [text[start:] for start in sorted(starts) if 1 < start < len(text)]


def _list_completions(name: str, options: Mapping[str, _Option]) -> list[str]:
    """Return the long options that a name abbreviates, as `--forc` does `--force`."""
    is_abbreviation = name.startswith("--") and len(name) > 2 and name not in options
    return [full for full in options if full.startswith(name)] if is_abbreviation else []


def _list_spellings(words: Sequence[Value], options: Mapping[str, _Option]) -> set[str]:
    """Return the words, and the words of other ways to write their options.

    For `-qofile` these are `-q`, `-o`, `file` and `-ofile`; for `--out file` also `--out=file` and `--output`.
    """
    texts, joins = [word.text for word in words], _can_join(options)
    spellings, remaining = {*texts}, iter(texts)
    for text in remaining:
        if text == "--":
            break
        if not text.startswith("-") or text == "-":
            continue
        name, _, value = text.partition("=")
        names = [name, *_list_completions(name, options)]
        if text[1] != "-" and name not in options and (joins or text[:2] in options):
            cluster, attached = _split_cluster(text, options)
            if joins or (len(cluster) == 1 and attached):
                names, value = cluster, attached
        if not value and "=" not in text and names[-1] in options and options[names[-1]].mark.startswith("="):
            value = next(remaining, "")
        spellings.update(names)
        if value:
            spellings.update((value, f"{names[-1]}{'=' * (len(names[-1]) > 2)}{value}"))
    return spellings


class _Usage:
    """One way to call a program, compiled."""

    def __init__(self, entry: ProgramEntry, variant: Variant) -> None:
        self.effect: str = variant.effect or entry.effect or "none"
        selecting = _parse_options("with", variant.with_options)
        self.selecting = frozenset(selecting)
        self.options = _parse_options("options", f"{entry.options} {variant.options}") | selecting
        self.other_options = entry.other_options
        self.if_any = None if variant.if_any is None else _compile_pattern("if_any", variant.if_any)
        words = ((entry.arguments or "") if variant.arguments is None else variant.arguments).split()
        self.roles = [_parse_role("arguments", word.removesuffix(REPEAT), ROLES | REST_ROLES) for word in words]
        repeated = [index for index, word in enumerate(words) if word.endswith(REPEAT)]
        self.repeated = repeated[0] if repeated else None
        self.reading_role = next((role.name for role in self.roles if role.name in _READING_ROLES), None)
        self.rest_role = self.roles[-1].name if self.roles and self.roles[-1].name in REST_ROLES else None
        if len(repeated) + sum(role.name in REST_ROLES for role in self.roles) > 1 or any(
            role.name in REST_ROLES for role in self.roles[:-1]
        ):
            raise InvalidNotation("arguments", "only one role can take several words", "remove one, or add a variant")
        self.joins = _can_join(self.options)

    def applies_to(self, spellings: Iterable[str]) -> bool:
        """Return whether one of these spellings of the words is what `if_any` asks for."""
        return self.if_any is None or any(UNKNOWN in text or self.if_any.fullmatch(text.encode()) for text in spellings)

    def parse(self, words: Sequence[Value], inherited: Mapping[str, _Option]) -> _Parse:
        """Sort the words into options and arguments, and give each its role."""
        parse = _Parse(self, {**inherited, **self.options} if inherited else self.options, words)
        parse.read_words()
        if parse.fault is None:
            parse.assign_roles()
        return parse


class _Parse:
    """The attempt to read some words as one usage. ``fault`` is the first word that does not fit."""

    def __init__(self, usage: _Usage, options: Mapping[str, _Option], words: Sequence[Value]) -> None:
        self._usage, self._options, self._words, self._index = usage, options, words, 0
        self.uses: list[Use] = []
        self.arguments: list[Value] = []
        self.rest: Sequence[Value] = ()
        self.given: set[str] = set()
        self.options: list[tuple[str, str]] = []
        self.open_words: list[Value] = []
        self.leading: set[str] = set()
        """The options before the first argument."""
        self.fault: Value | None = None

    def read_words(self) -> None:
        usage, takes_options = self._usage, True
        while self._index < len(self._words) and self.fault is None:
            word = self._words[self._index]
            self._index += 1
            if takes_options and word.text == "--":
                takes_options = False
            elif takes_options and (word.text in self._options or (word.text[:1] == "-" and word.text != "-")):
                self._read_option(word)
                if not self.arguments:
                    self.leading |= self.given
            elif takes_options and word.text[:1] == UNKNOWN and usage.other_options != "harmless":
                self.fault = word
            elif usage.rest_role is not None and len(self.arguments) == len(usage.roles) - 1:
                self.rest = self._words[self._index - 1 :]
                return
            else:
                self.arguments.append(word)
                if takes_options and word.is_pattern and word.text.startswith(("*", "?", "[")):
                    self.open_words.append(word)

    def _read_option(self, word: Value) -> None:
        name, equals, attached = word.text.partition("=")
        if (option := self._options.get(name)) is not None and (option.mark or not equals):
            self._take(name, option, equals + attached, word)
        elif _DIGITS_OPTION in self._options and word.text[1:].replace(SAFE_WORD, "0").isdigit():
            self.given.add(_DIGITS_OPTION)
        elif not self._read_joined(word):
            self._read_unlisted(word)

    def _read_unlisted(self, word: Value) -> None:
        """Read an option that the table lacks. It may be the abbreviation of one whose value has a role."""
        if self._usage.other_options is None:
            self.fault = word
            return
        if self._usage.other_options == "plain":
            self.uses.append(Use("project", word))
        name, equals, attached = word.text.partition("=")
        if self._usage.reading_role is not None and UNKNOWN in word.text:
            self.fault = word
        elif self._usage.reading_role is not None or self._usage.effect in ("read", "run_code"):
            self.uses += [Use("possible_value", word._replace(text=text)) for text in _list_attached(word.text)]
        # It may also be another option, and a flag, so the next word is still read by itself.
        values = [word._replace(text=attached)] if equals else self._words[self._index : self._index + 1]
        for role in (self._options[full].role for full in _list_completions(name, self._options)):
            self.uses += [Use(role.name, value) for value in values if role.name != "text"]

    def _read_joined(self, word: Value) -> bool:
        """Read short options such as `-rn` or `-n5`. Return whether the whole word is understood."""
        if word.text[1] == "-":
            return False
        names, attached = _split_cluster(word.text, self._options)
        if not self._usage.joins:
            # `-overlay` may be an option of its own, so it counts as `-o verlay` only if that makes it more serious.
            is_number = attached.isdigit()
            if len(names) == 1 and attached and (is_number or self._usage.other_options is not None):
                self._take(names[0], self._options[names[0]], attached, word)
            return len(names) == 1 and is_number
        is_listed = [name in self._options for name in names]
        # After an unlisted letter, the others may be its value, as in `-I/usr/local`.
        count = next((at for at, name in enumerate(names) if not is_listed[at] and not name[1].isalnum()), len(names))
        for name in filter(self._options.__contains__, names[:count]):
            self._take(name, self._options[name], attached if self._options[name].mark else "", word)
        return all(is_listed)

    def _take(self, name: str, option: _Option, attached: str, word: Value) -> None:
        """Record an option and consume its value. ``attached`` is the rest of the word after the option's name."""
        self.given.add(name)
        values = [word._replace(text=attached.removeprefix("="))] if attached else []
        if attached.startswith("=") and len(name) == 2:  # some programs read `-o=x` as `x`, and some as `=x`
            values += [word._replace(text=attached)] * (option.role.pattern is None)
        elif option.mark.startswith("="):
            count = len(option.mark) - len(values)
            following = self._words[self._index : self._index + count]
            self._index += count
            self.fault = None if len(following) == count else word
            values = [*values, *following][len(option.mark) - 1 :]
            for value in following:
                self._add_surplus(value)
        self.options += [(name, value.text) for value in values] or [(name, "")]
        for value in values:
            self._add(option.role, value)

    def _add(self, role: _Role, value: Value) -> None:
        if not role.accepts(value):
            self.fault = self.fault or value
        elif role.name != "text":
            self.uses.append(Use(role.name, value))

    def _add_surplus(self, word: Value) -> None:
        """Record that a wildcard can expand to several words, of which the program reads all but the first."""
        if word.is_pattern and self._usage.reading_role is not None:
            self.uses.append(Use(self._usage.reading_role, word))

    def assign_roles(self) -> None:
        usage, count = self._usage, len(self.arguments)
        roles = usage.roles[:-1] if usage.rest_role else usage.roles
        if (at := usage.repeated) is not None:
            roles = [*roles[:at], *[roles[at]] * (count - len(roles) + 1), *roles[at + 1 :]]
        if count > len(roles):
            self.fault = self.arguments[len(roles)]
        elif any(role.pattern is not None for role in roles[count:]):
            self.fault = self._words[-1] if self._words else Value("")
        for role, value in zip(roles, self.arguments, strict=False):
            self._add(role, value)
            if role.name == "text":
                self._add_surplus(value)
                if self.open_words and usage.reading_role is not None:  # after `-e`, grep's first word is a path
                    self.uses.append(Use("possible_path", value))
        if usage.rest_role is not None:
            self.uses.append(Use(usage.rest_role, self.rest[0] if self.rest else Value("")))

    @property
    def searches_cwd(self) -> bool:
        """Whether it is a search without a path, or all its paths are wildcards that may aim at an option."""
        at = self._usage.repeated
        if at is None or self._usage.roles[at].name != "search":
            return False
        return all(word in self.open_words and not _USUAL_WILDCARD.fullmatch(word.text) for word in self.arguments[at:])


class _Program:
    """One command of an entry, such as `git log|show`."""

    def __init__(self, command: str, usages: _Usages) -> None:
        self.usages = usages
        self.words = [word.split("|") for word in command.split()]
        self._globs = [[Glob(choice) for choice in word if "*" in choice] for word in self.words]

    def has_word(self, depth: int, text: str) -> bool:
        if depth >= len(self.words):
            return False
        is_plain = UNKNOWN not in text and not text.startswith("-") and not {*"*?["} & {*text}
        return (text in self.words[depth] and "*" not in text) or (
            is_plain and any(glob.matches(text) for glob in self._globs[depth])
        )


class _Usages:
    """The usages of an entry. They are compiled when a command first needs them."""

    def __init__(self, entry: ProgramEntry) -> None:
        self.entry = entry
        self.is_group = (entry.arguments or "").strip() == "subcommand"

    @cached_property
    def compiled(self) -> list[_Usage]:
        return [_Usage(self.entry, variant) for variant in (*self.entry.variants, Variant())]

    @cached_property
    def options(self) -> dict[str, _Option]:
        """The options of all usages."""
        return {name: option for usage in self.compiled for name, option in usage.options.items()}


def find_notation_problem(entry: ProgramEntry) -> InvalidNotation | None:
    """Return the first fault in the notation of an entry, or None."""
    try:
        _ = _Usages(entry).compiled
    except InvalidNotation as problem:
        return problem
    if not all(re.match(r"\s*[^\s*/]+(?:\s|\Z)", command) for command in entry.commands):
        fix = "write it without `*` and without its folder"
        return InvalidNotation("commands", "a command must begin with a program's name", fix)
    return None


class _Level(NamedTuple):
    """The commands that fit the first ``depth`` words, and what has been read on the way."""

    programs: Sequence[_Program]
    depth: int
    name: str
    words: Sequence[Value]
    uses: list[Use]
    inherited: Mapping[str, _Option]


class ProgramTable:
    """Entries by program. The entry with the most words applies, and of those the first."""

    def __init__(self, entries: Sequence[ProgramEntry]) -> None:
        self._by_name: dict[str, list[_Program]] = {}
        for entry in entries:
            usages = _Usages(entry)
            for program in (_Program(command, usages) for command in entry.commands):
                for name in program.words[0]:
                    self._by_name.setdefault(name, []).append(program)

    def __contains__(self, name: str) -> bool:
        return name in self._by_name

    def match(self, program: Value, words: Sequence[Value]) -> Invocation | Mismatch:
        """Return what a program, named without its folder, does with these words."""
        if (programs := self._by_name.get(program.text)) is None:
            return Mismatch("unknown_program", program.text, program)
        levels = [*_descend(_Level(programs, 1, program.text, words, [], {}))]
        for level in reversed(levels):
            exact = (candidate.usages for candidate in level.programs if len(candidate.words) == level.depth)
            usages = next((candidate for candidate in exact if not candidate.is_group), None)
            if len(level.words) == 1 and level.words[0].text in _ABOUT_ITSELF and (usages or level.depth == 1):
                registry = next(filter(None, (other.usages.entry.dev_tool for other in level.programs)), None)
                entry = ProgramEntry(commands=[level.name], dev_tool=registry)
                return Invocation(level.name, entry, "none", level.uses)
            if usages is not None:
                return _match_usages(usages, level, program)
        last = levels[-1]
        word = last.words[0] if last.words else program
        name = f"{last.name} {word.text}" if last.words else last.name
        return Mismatch("unknown_value" if UNKNOWN in word.text else "unknown_program", name, word)


def _descend(level: _Level) -> Iterator[_Level]:
    """Yield the level, and each deeper one that a subcommand leads to."""
    while True:
        yield level
        uses, inherited = level.uses, level.inherited
        here = (program.usages for program in level.programs if len(program.words) == level.depth)
        group = next((usages for usages in here if usages.is_group), None)
        words = _split_module_option(level)
        deeper = [program for program in level.programs if words and program.has_word(level.depth, words[0].text)]
        if not deeper and words and words[0].text.startswith(("-", "+")):
            usage = (group or _PLAIN_GROUP).compiled[-1]
            parse = usage.parse(words, inherited)
            if parse.fault is not None or not parse.rest:
                return
            words, uses = parse.rest, uses + parse.uses[:-1]
            deeper = [program for program in level.programs if program.has_word(level.depth, words[0].text)]
        if not deeper:
            return
        if group is not None and group.entry.passes_options:
            inherited = {**inherited, **group.compiled[-1].options}
        level = _Level(deeper, level.depth + 1, f"{level.name} {words[0].text}", words[1:], uses, inherited)


def _split_module_option(level: _Level) -> Sequence[Value]:
    """Return the words of a level, with `-mpytest` as `-m pytest` if an entry such as `python -m` starts a command."""
    first = level.words[0] if level.words else Value("")
    name, attached = first.text[:2], first.text[2:]
    starting = (program for program in level.programs if program.usages.entry.arguments == "command")
    if name.startswith("-") and attached and any(program.has_word(level.depth, name) for program in starting):
        return [first._replace(text=name), first._replace(text=attached), *level.words[1:]]
    return level.words


_PLAIN_GROUP: Final = _Usages(ProgramEntry(commands=["any"], arguments="subcommand"))


def _match_usages(usages: _Usages, level: _Level, program: Value) -> Invocation | Mismatch:
    fault = None
    # In `command test -v`, the option belongs to the program that is started.
    starts_another = usages.compiled[-1].rest_role is not None
    has_patterns = any(usage.if_any is not None for usage in usages.compiled)
    spellings = _list_spellings(level.words, {**level.inherited, **usages.options}) if has_patterns else ()
    for usage in usages.compiled:
        if not usage.applies_to(spellings):
            continue
        parse = usage.parse(level.words, level.inherited)
        if usage.selecting and usage.selecting.isdisjoint(parse.leading if starts_another else parse.given):
            continue
        if parse.fault is None:
            uses = level.uses + parse.uses
            details = (parse.rest, parse.searches_cwd, parse.options, parse.open_words)
            return Invocation(level.name, usages.entry, usage.effect, uses, *details)
        if usage.if_any is not None:  # a stricter variant that applies must not give way to a later one
            fault = parse.fault
            break
        fault = fault or (parse.fault if usage.selecting or usage is usages.compiled[-1] else None)
    word = fault if fault is not None and fault.end else program
    kind = "unknown_value" if UNKNOWN in word.text else "unknown_usage"
    return Mismatch(kind, level.name if word is program else f"{level.name} {word.text}", word)
