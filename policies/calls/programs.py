"""The table of programs, and the matching of one command's words against it. Pure.

One option can turn a harmless program into a harmful one, as `--compress-program=sh` does with `sort`. Lists of bad
options always have gaps, because options can be joined, abbreviated or computed. The table therefore lists what is
known to be harmless, and any other option makes the command unknown:

    >>> entry = ProgramEntry(commands=["sort"], effect="read", options="-r -o=write", arguments="read...")
    >>> table = ProgramTable([entry])
    >>> invocation = table.match(Value("sort"), [Value("-ro"), Value("out.txt"), Value("in.txt")])
    >>> [(use.role, use.value.text) for use in invocation.uses]
    [('write', 'out.txt'), ('read', 'in.txt')]
    >>> table.match(Value("sort"), [Value("--compress-program=sh")]).kind
    'unknown_usage'

A *role*, such as `read` or `write`, says what the program does with a word. A *usage* is one way to call a program: an
entry itself, or one of its `variants`. Where an entry does name bad options (`if_any`), they are searched for in every
spelling of the words. `docs/reference/effects.md` explains the notation of entries.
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

ROLES: Final = frozenset(
    "text read file search glob link write write_tree create delete delete_tree move destination run folder url "
    "send_url data host repository revision source task project shell sql sed awk jq patch".split()
)
"""The roles that one word can have. `word_effects.py` turns each of them into effects."""
REST_ROLES: Final = frozenset("subcommand command dev_tool env xargs find script".split())
"""The roles that take all remaining words. In `timeout 5 rm -r src`, the `-r` is not an option of `timeout`."""
_READING_ROLES: Final = ("read", "file", "search")
REPEAT: Final = "..."
CLUSTER_LETTERS_MAX: Final = 16
"""How many positions in an unknown option such as `-abcfile` are tried as the start of an attached value."""
_DIGITS_OPTION: Final = "-#"
"""In the table, this stands for any number as an option, as in `head -20`."""
_OPTION: Final = re.compile(r"(?P<name>[-+][^=?\s]*)(?:(?P<mark>==|=|\?)(?P<role>\S*))?")
"""Matches an option in the table's notation, such as `-n`, `--lines=`, `--out=write`, `--arg==` or `--color?`."""
_USUAL_WILDCARD: Final = re.compile(r"\*+|.*(?:/.*|\.\w+)")
"""Matches everyday patterns for files: `*`, `*/src`, `*.py`. A pattern such as `?r` may aim at a file named `-r`."""
_HELP_OPTIONS: Final = ("--help", "--version")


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
    """A command that the table knows.

    ``name`` is the program with its subcommands, such as `git push`. If the role of the last use is one of
    `REST_ROLES`, ``rest`` has all words of that role. ``searches_cwd`` marks a search without a path, such as
    `rg TODO`.
    """

    name: str
    entry: ProgramEntry
    effect: str
    uses: list[Use]
    rest: Sequence[Value] = ()
    searches_cwd: bool = False
    options: Sequence[tuple[str, str]] = ()
    """The listed options that are given, in their order, each with its value or an empty text."""
    option_wildcards: Sequence[Value] = ()
    """The wildcards that can supply any option, as `*` does in a folder with a file named `-r`."""


class Mismatch(NamedTuple):
    """Why the table does not know a command: a kind of effect, its subject, and the word that does not fit."""

    kind: str
    name: str
    value: Value


class InvalidNotation(ValueError):
    """An entry's `options`, `arguments` or `if_any` cannot be read."""

    def __init__(self, key: str, message: str, fix: str) -> None:
        super().__init__(message)
        self.key, self.fix = key, fix


class _Role(NamedTuple):
    """A role. If the table gives a pattern instead of a role's name, such as `/[0-9]+/`, the word must match it."""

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
    """Compile a pattern so that `.` also matches a line break. Raises InvalidNotation."""
    # The pattern is first compiled alone, because `a)(b` would become valid inside the group.
    compiled = None if compile_regex(pattern) is None else compile_regex(f"(?s:{pattern})")
    if compiled is None:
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
        option = _OPTION.fullmatch(word)
        if option is None:
            raise InvalidNotation(key, f"`{word[:80]}` is not an option", "write `-n`, `--name=` or `--out=write`")
        options[option["name"]] = _Option(option["mark"] or "", _parse_role(key, option["role"] or "text", ROLES))
    return options


def _can_join(options: Iterable[str]) -> bool:
    """Return whether `-ab` means `-a -b`. It does not if an option is a word: `go -exec` is not `-e -x -e -c`."""
    return not any(len(name) > 2 and name[0] == "-" and name[1] != "-" for name in options)


def _split_cluster(text: str, options: Mapping[str, _Option]) -> tuple[list[str], str]:
    """Split a word such as `-rnA3` into its short options (`-r`, `-n`, `-A`) and the value of the last one (`3`)."""
    names = []
    for index in range(1, len(text)):
        name = f"-{text[index]}"
        names.append(name)
        takes_value = name in options and options[name].mark
        if takes_value:
            return names, text[index + 1 :]
    return names, ""


def _list_attached(text: str) -> list[str]:
    """Return the values that may be attached to an unknown option: `-vf.env` may have `f.env` or `.env`."""
    if "=" in text:
        return [text.partition("=")[2]]
    letters = re.match(r"-[A-Za-z0-9]*", text)
    letters_end = letters.end() if letters else 0
    # The value starts after any of the letters, from the first (index 2) to the last.
    starts = {*range(2, min(letters_end, CLUSTER_LETTERS_MAX)), letters_end}
    return [text[start:] for start in sorted(starts) if 1 < start < len(text)]


def _list_completions(name: str, options: Mapping[str, _Option]) -> list[str]:
    """Return the long options that a name abbreviates, as `--forc` does `--force`."""
    is_abbreviation = name.startswith("--") and len(name) > 2 and name not in options
    return [full for full in options if full.startswith(name)] if is_abbreviation else []


def _list_spellings(words: Sequence[Value], options: Mapping[str, _Option]) -> set[str]:
    """Return the words together with other spellings of their options, so that `if_any` cannot be evaded.

    For `-qofile` these are `-q`, `-o`, `file` and `-ofile`. For `--out file` they are `--output` and `--output=file`.
    """
    texts, joins = [word.text for word in words], _can_join(options)
    spellings, remaining = {*texts}, iter(texts)
    for text in remaining:
        if text == "--":
            break
        if not text.startswith("-") or text == "-":
            continue
        name, equals, value = text.partition("=")
        names = [name, *_list_completions(name, options)]
        may_be_cluster = not text.startswith("--") and name not in options and (joins or text[:2] in options)
        if may_be_cluster:
            cluster, attached = _split_cluster(text, options)
            # A program that does not join options may still accept `-ofile`.
            if joins or (len(cluster) == 1 and attached):
                names, value = cluster, attached
        last_name = names[-1]
        needs_value = last_name in options and options[last_name].mark.startswith("=")
        if needs_value and not value and not equals:
            value = next(remaining, "")
        spellings.update(names)
        if value:
            separator = "=" if len(last_name) > 2 else ""
            spellings.update((value, f"{last_name}{separator}{value}"))
    return spellings


class _Usage:
    """One way to call a program, compiled."""

    def __init__(self, entry: ProgramEntry, variant: Variant) -> None:
        self.effect: str = variant.effect or entry.effect or "none"
        selecting = _parse_options("with", variant.with_options)
        self.selecting = frozenset(selecting)
        """The options of which one must be given for this usage to apply, such as `-r` for a recursive `rm`."""
        self.options = _parse_options("options", f"{entry.options} {variant.options}") | selecting
        self.other_options = entry.other_options
        self.if_any = None if variant.if_any is None else _compile_pattern("if_any", variant.if_any)

        arguments = entry.arguments if variant.arguments is None else variant.arguments
        words = (arguments or "").split()
        self.roles = [_parse_role("arguments", word.removesuffix(REPEAT), ROLES | REST_ROLES) for word in words]
        repeated_indexes = [index for index, word in enumerate(words) if word.endswith(REPEAT)]
        rest_indexes = [index for index, role in enumerate(self.roles) if role.name in REST_ROLES]
        is_rest_misplaced = any(index != len(words) - 1 for index in rest_indexes)
        if len(repeated_indexes) + len(rest_indexes) > 1 or is_rest_misplaced:
            raise InvalidNotation("arguments", "only one role can take several words", "remove one, or add a variant")
        self.repeated_index = repeated_indexes[0] if repeated_indexes else None
        """The index of the role that takes any number of arguments, such as `read...`."""
        self.rest_role = self.roles[-1].name if rest_indexes else None
        self.reading_role = next((role.name for role in self.roles if role.name in _READING_ROLES), None)
        """The role with which the program reads files, if it does."""
        self.joins = _can_join(self.options)

    def applies_to(self, spellings: Iterable[str]) -> bool:
        """Return whether the usage has no `if_any`, or one of these spellings matches it or is unknown."""
        return self.if_any is None or any(UNKNOWN in text or self.if_any.fullmatch(text.encode()) for text in spellings)

    def parse(self, words: Sequence[Value], inherited: Mapping[str, _Option]) -> _Parse:
        """Sort the words into options and arguments, and give each its role."""
        parse = _Parse(self, {**inherited, **self.options} if inherited else self.options, words)
        parse.read_words()
        if parse.rejected is None:
            parse.assign_roles()
        return parse


class _Parse:
    """An attempt to read some words as one usage. ``rejected`` is the first word that does not fit."""

    def __init__(self, usage: _Usage, options: Mapping[str, _Option], words: Sequence[Value]) -> None:
        self._usage, self._options, self._words, self._index = usage, options, words, 0
        self.uses: list[Use] = []
        self.arguments: list[Value] = []
        self.rest: Sequence[Value] = ()
        self.given: set[str] = set()
        """The names of the listed options that are given."""
        self.options: list[tuple[str, str]] = []
        self.option_wildcards: list[Value] = []
        self.leading: set[str] = set()
        """The options before the first argument."""
        self.rejected: Value | None = None

    def read_words(self) -> None:
        """Read the options, and collect the other words in ``arguments`` and ``rest``."""
        usage, takes_options = self._usage, True
        while self._index < len(self._words) and self.rejected is None:
            word = self._words[self._index]
            self._index += 1
            is_option = word.text in self._options or (word.text.startswith("-") and word.text != "-")
            if takes_options and word.text == "--":
                takes_options = False
            elif takes_options and is_option:
                self._read_option(word)
                if not self.arguments:
                    self.leading |= self.given
            elif takes_options and word.text.startswith(UNKNOWN) and usage.other_options != "harmless":
                # In `sort $x`, the word could be any option.
                self.rejected = word
            elif usage.rest_role is not None and len(self.arguments) == len(usage.roles) - 1:
                # All roles before the last are filled, so the rest starts with this word: `rm` in `timeout 5 rm x`.
                self.rest = self._words[self._index - 1 :]
                return
            else:
                self.arguments.append(word)
                if takes_options and word.is_pattern and word.text.startswith(("*", "?", "[")):
                    self.option_wildcards.append(word)

    def _read_option(self, word: Value) -> None:
        name, equals, attached = word.text.partition("=")
        option = self._options.get(name)
        if option is not None and (option.mark or not equals):  # a flag with a value, such as `--quiet=x`, is unlisted
            self._take(name, option, equals + attached, word)
        elif _DIGITS_OPTION in self._options and word.text[1:].replace(SAFE_WORD, "0").isdigit():
            self.given.add(_DIGITS_OPTION)
        elif not self._read_joined(word):
            self._read_unlisted(word)

    def _read_unlisted(self, word: Value) -> None:
        """Read an option that the table does not list. Only an entry with `other_options` accepts one."""
        usage = self._usage
        if usage.other_options is None:
            self.rejected = word
            return
        if usage.other_options == "plain":
            self.uses.append(Use("project", word))
        # The option may name a file that the program reads, as in `--files0-from=.env`.
        if usage.reading_role is not None and UNKNOWN in word.text:
            self.rejected = word
        elif usage.reading_role is not None or usage.effect in ("read", "run_code"):
            self.uses += [Use("possible_value", word._replace(text=text)) for text in _list_attached(word.text)]

        # `--out x` may abbreviate a listed `--output=write`. It may also be an unrelated flag, so the next word gets
        # that role without being consumed.
        name, equals, attached = word.text.partition("=")
        next_words = self._words[self._index : self._index + 1]
        values = [word._replace(text=attached)] if equals else next_words
        for full_name in _list_completions(name, self._options):
            role = self._options[full_name].role
            if role.name != "text":
                self.uses += [Use(role.name, value) for value in values]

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
        for name in names:
            option = self._options.get(name)
            if option is not None:
                self._take(name, option, attached if option.mark else "", word)
            elif not name[1].isalnum():
                # The rest is the value of an unlisted option, as in `-I/usr/local`, and its letters are no options.
                break
        return all(name in self._options for name in names)

    def _take(self, name: str, option: _Option, attached: str, word: Value) -> None:
        """Record an option and consume its value. ``attached`` is the rest of the word after the option's name."""
        self.given.add(name)
        values = [word._replace(text=attached.removeprefix("="))] if attached else []
        if attached.startswith("=") and len(name) == 2:
            # Some programs read `-o=x` as `x` and others as `=x`, so both values get the role.
            if option.role.pattern is None:
                values.append(word._replace(text=attached))
        elif option.mark.startswith("="):
            value_count = len(option.mark)  # one for `=`, two for `==`
            missing_count = value_count - len(values)
            following = self._words[self._index : self._index + missing_count]
            self._index += missing_count
            self.rejected = None if len(following) == missing_count else word
            # Of two values, as in `jq --rawfile name path`, only the second has the role.
            values = [*values, *following][value_count - 1 :]
            for value in following:
                self._add_surplus(value)
        if values:
            self.options += [(name, value.text) for value in values]
        else:
            self.options.append((name, ""))
        for value in values:
            self._add(option.role, value)

    def _add(self, role: _Role, value: Value) -> None:
        if not role.accepts(value):
            self.rejected = self.rejected or value
        elif role.name != "text":
            self.uses.append(Use(role.name, value))

    def _add_surplus(self, word: Value) -> None:
        """Record the files that a wildcard adds in a place where the program expects one text.

        In `grep .env* log`, the first file that the wildcard finds becomes the search pattern, and grep reads the
        others.
        """
        if word.is_pattern and self._usage.reading_role is not None:
            self.uses.append(Use(self._usage.reading_role, word))

    def assign_roles(self) -> None:
        """Give each argument its role."""
        usage, argument_count = self._usage, len(self.arguments)
        roles = usage.roles[:-1] if usage.rest_role else usage.roles
        if usage.repeated_index is not None:
            # For `cp a b c`, the roles `search... destination` become `search search destination`.
            before, repeated = roles[: usage.repeated_index], roles[usage.repeated_index]
            after = roles[usage.repeated_index + 1 :]
            repetitions = argument_count - len(before) - len(after)
            roles = before + [repeated] * repetitions + after
        if argument_count > len(roles):
            self.rejected = self.arguments[len(roles)]
        elif any(role.pattern is not None for role in roles[argument_count:]):
            # Arguments may be left out, except for those that must match a pattern.
            self.rejected = self._words[-1] if self._words else Value("")
        for role, value in zip(roles, self.arguments, strict=False):
            self._add(role, value)
            if role.name == "text":
                self._add_surplus(value)
                # If the `*` in `grep word *` finds a file named `-e`, grep takes `word` for a path.
                if self.option_wildcards and usage.reading_role is not None:
                    self.uses.append(Use("possible_path", value))
        if usage.rest_role is not None:
            self.uses.append(Use(usage.rest_role, self.rest[0] if self.rest else Value("")))

    @property
    def searches_cwd(self) -> bool:
        """Whether it is a search without a path, or all its paths are wildcards that may aim at an option."""
        index = self._usage.repeated_index
        if index is None or self._usage.roles[index].name != "search":
            return False
        paths = self.arguments[index:]
        return all(path in self.option_wildcards and not _USUAL_WILDCARD.fullmatch(path.text) for path in paths)


class _Command:
    """One command of an entry, such as `git log|show`."""

    def __init__(self, command: str, usages: _Usages) -> None:
        self.usages = usages
        self.words = [word.split("|") for word in command.split()]
        self._globs = [[Glob(choice) for choice in word if "*" in choice] for word in self.words]

    def has_word(self, depth: int, text: str) -> bool:
        """Return whether a text matches the command's word at an index. The program's name has the index 0."""
        if depth >= len(self.words):
            return False
        if text in self.words[depth] and "*" not in text:
            return True
        # A `*` in the table, as in `describe-*`, matches no option, wildcard or unknown text.
        is_plain = not text.startswith("-") and not any(sign in text for sign in ("*", "?", "[", UNKNOWN))
        return is_plain and any(glob.matches(text) for glob in self._globs[depth])


class _Usages:
    """The usages of an entry. They are compiled when a command first needs them."""

    def __init__(self, entry: ProgramEntry) -> None:
        self.entry = entry
        self.is_group = (entry.arguments or "").strip() == "subcommand"
        """Whether the entry only describes the options before a subcommand, such as `-C` in `git -C src log`."""

    @cached_property
    def compiled(self) -> list[_Usage]:
        """The variants in their order, and last the entry's own usage."""
        return [_Usage(self.entry, variant) for variant in (*self.entry.variants, Variant())]

    @cached_property
    def options(self) -> dict[str, _Option]:
        """The options of all usages."""
        return {name: option for usage in self.compiled for name, option in usage.options.items()}


def find_notation_problem(entry: ProgramEntry) -> InvalidNotation | None:
    """Return the first error in the notation of an entry, or None."""
    try:
        _ = _Usages(entry).compiled
    except InvalidNotation as problem:
        return problem
    if not all(re.match(r"\s*[^\s*/]+(?:\s|\Z)", command) for command in entry.commands):
        fix = "write it without `*` and without its folder"
        return InvalidNotation("commands", "a command must begin with a program's name", fix)
    return None


class _Level(NamedTuple):
    """One step on the way from a program to its subcommand, such as `git` and then `git stash` for `git stash drop`.

    ``commands`` are those in the table that match the first ``depth`` words, which ``name`` repeats. ``words`` are the
    words that remain. ``uses`` come from the options on the way, and ``inherited`` are the options of earlier levels
    that may still follow. ``given`` are those of the inherited options that have been given already.
    """

    commands: Sequence[_Command]
    depth: int
    name: str
    words: Sequence[Value]
    uses: list[Use]
    inherited: Mapping[str, _Option]
    given: frozenset[str] = frozenset()


class ProgramTable:
    """The entries, by the name of their program. The entry that matches the most words applies; in a tie, the first."""

    def __init__(self, entries: Sequence[ProgramEntry]) -> None:
        self._by_name: dict[str, list[_Command]] = {}
        for entry in entries:
            usages = _Usages(entry)
            for text in entry.commands:
                command = _Command(text, usages)
                for name in command.words[0]:
                    self._by_name.setdefault(name, []).append(command)

    def __contains__(self, name: str) -> bool:
        return name in self._by_name

    def match(self, program: Value, words: Sequence[Value]) -> Invocation | Mismatch:
        """Return what a program, named without its folder, does with these words."""
        commands = self._by_name.get(program.text)
        if commands is None:
            return Mismatch("unknown_program", program.text, program)
        levels = [*_descend(_Level(commands, 1, program.text, words, [], {}))]
        for level in reversed(levels):
            usages = _find_usages(level, is_group=False)
            # `--help` or `--version` alone is harmless for every program and subcommand that the table has.
            asks_for_help = len(level.words) == 1 and level.words[0].text in _HELP_OPTIONS
            if asks_for_help and (usages is not None or level.depth == 1):
                registries = (command.usages.entry.dev_tool for command in level.commands)
                entry = ProgramEntry(commands=[level.name], dev_tool=next(filter(None, registries), None))
                return Invocation(level.name, entry, "none", level.uses)
            if usages is None:
                continue
            match = _match_usages(usages, _restore_script(level, usages, words), program)
            # `bun` has an entry of its own for `bun -e`, but `bun x1` is still an unknown subcommand.
            has_subcommands = len(levels) == 1 and _find_usages(level, is_group=True) is not None
            if isinstance(match, Invocation) or not has_subcommands or _read_leading_options(level) is None:
                return match

        # The table has the program but not this subcommand, which is reported by name.
        deepest = levels[-1]
        word, name = program, deepest.name
        if deepest.words:
            parse = _read_leading_options(deepest)
            word = deepest.words[0] if parse is None else parse.rest[0]
            name = f"{name} {word.text}"
        kind = "unknown_value" if UNKNOWN in word.text else "unknown_program"
        return Mismatch(kind, name, word)


def _find_usages(level: _Level, *, is_group: bool) -> _Usages | None:
    """Return the usages of the first command that ends at this level, and that is a group or is not."""
    for command in level.commands:
        if len(command.words) == level.depth and command.usages.is_group == is_group:
            return command.usages
    return None


def _restore_script(level: _Level, usages: _Usages, words: Sequence[Value]) -> _Level:
    """Return the level with its last word as the first argument, if the entry is like `bun *.ts` with a `script`.

    ``words`` are all words after the program.
    """
    if not (usages.entry.arguments or "").startswith(("script", "task")):
        return level
    last_words = (command.words[-1] for command in level.commands if command.usages is usages)
    if not all(choice.startswith("*") for choices in last_words for choice in choices):
        return level
    return level._replace(name=level.name.rsplit(" ", 1)[0], words=words[-len(level.words) - 1 :])


def _read_leading_options(level: _Level) -> _Parse | None:
    """Read the options before a subcommand, as in `git -C src log`. Return None unless a subcommand follows them."""
    group = _find_usages(level, is_group=True) or _PLAIN_GROUP
    parse = group.compiled[-1].parse(level.words, level.inherited)
    return parse if parse.rejected is None and parse.rest else None


def _descend(level: _Level) -> Iterator[_Level]:
    """Yield the level, and each deeper one that a subcommand leads to."""
    while True:
        yield level
        uses, inherited, given = level.uses, level.inherited, level.given
        group = _find_usages(level, is_group=True)
        words = _split_module_option(level)
        if not words:
            return
        deeper = [command for command in level.commands if command.has_word(level.depth, words[0].text)]
        if not deeper and words[0].text.startswith(("-", "+")):
            parse = _read_leading_options(level)
            if parse is None:
                return
            words, given = parse.rest, given | parse.given
            uses = uses + parse.uses[:-1]  # the last use is the subcommand itself
            deeper = [command for command in level.commands if command.has_word(level.depth, words[0].text)]
        if not deeper:
            return
        if group is not None and group.entry.passes_options:
            inherited = {**inherited, **group.compiled[-1].options}
        name = f"{level.name} {words[0].text}"
        level = _Level(deeper, level.depth + 1, name, words[1:], uses, inherited, given.intersection(inherited))


def _split_module_option(level: _Level) -> Sequence[Value]:
    """Return the words of a level, with `-mpytest` as `-m pytest` if an entry such as `python -m` starts a command."""
    first = level.words[0] if level.words else Value("")
    name, attached = first.text[:2], first.text[2:]
    wrappers = (command for command in level.commands if command.usages.entry.arguments == "command")
    if name.startswith("-") and attached and any(command.has_word(level.depth, name) for command in wrappers):
        return [first._replace(text=name), first._replace(text=attached), *level.words[1:]]
    return level.words


_PLAIN_GROUP: Final = _Usages(ProgramEntry(commands=["any"], arguments="subcommand"))
"""The group of a program whose table lists no options before its subcommands."""


def _match_usages(usages: _Usages, level: _Level, program: Value) -> Invocation | Mismatch:
    """Return the first usage of an entry that fits the words, or the word that keeps all of them from fitting."""
    own_usage = usages.compiled[-1]
    spellings: set[str] = set()
    if any(usage.if_any is not None for usage in usages.compiled):
        spellings = _list_spellings(level.words, {**level.inherited, **usages.options})

    rejected = None
    for usage in usages.compiled:
        if not usage.applies_to(spellings):
            continue
        parse = usage.parse(level.words, level.inherited)
        # In `command test -v`, the option belongs to the program that is started and selects no variant.
        given = parse.given if own_usage.rest_role is None else parse.leading
        if usage.selecting and usage.selecting.isdisjoint(given | level.given):
            continue
        if parse.rejected is None:
            return Invocation(
                name=level.name,
                entry=usages.entry,
                effect=usage.effect,
                uses=level.uses + parse.uses,
                rest=parse.rest,
                searches_cwd=parse.searches_cwd,
                options=parse.options,
                option_wildcards=parse.option_wildcards,
            )
        if usage.if_any is not None:  # a stricter variant that applies must not give way to a later one
            rejected = parse.rejected
            break
        # Report the word that a selected variant or the entry itself rejects. Other variants were only guesses.
        if rejected is None and (usage.selecting or usage is own_usage):
            rejected = parse.rejected

    # A missing argument has no position in the command, so the program is marked instead.
    word = rejected if rejected is not None and rejected.end else program
    kind = "unknown_value" if UNKNOWN in word.text else "unknown_usage"
    subject = level.name if word is program else f"{level.name} {word.text}"
    return Mismatch(kind, subject, word)
