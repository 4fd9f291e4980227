"""Check that a script of sed or awk only transforms text, and read the expression of `find`. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Value

_SED_REGEX: Final = r"(?>(?:\\.|[^\\/\n])*)"
_SED_ADDRESS: Final = rf"(?:[0-9]+(?:~[0-9]+)?|\$|/{_SED_REGEX}/I?)"
_SED_RANGE: Final = re.compile(rf"[\s;]*(?:{_SED_ADDRESS}(?: *, *(?:{_SED_ADDRESS}|[+~][0-9]+))?)? *(?:! *)?")
_SED_COMMAND: Final = re.compile(
    r"\{|(?:[pdqQnNDPhHgGxl=}]|[:bt] ?\w*|"
    r"[sy](?P<mark>[/|#@,:!%_~])(?P<regex>(?>(?:\\.|(?!(?P=mark))[^\\\n])*))(?P=mark)"
    r"(?>(?:\\.|(?!(?P=mark))[^\\\n])*)(?P=mark)[gpiImM0-9]*)[ \t]*(?=[;\n}]|\Z)|"
    r"[aic](?:\\\n)?(?>(?:\\.|[^\\\n])*)(?=\n|\Z)",
    re.DOTALL,
)
_SED_BRACKET: Final = re.compile(r"\\.|\[\^?+\]?+(?>(?:\[:\w+:\]|[^\]])*)\]", re.DOTALL)
_AWK_TOKEN: Final = re.compile(r'"(?>(?:\\.|[^"\\\n])*)"|[\w$.]+|\|\||\S', re.DOTALL)
_AWK_REGEX: Final = re.compile(r"/(?>(?:\\.|[^/\\\n])*)/")
_AWK_FORBIDDEN: Final = re.compile(r"system|getline|ENVIRON|ARG[VC]|SYMTAB|PROCINFO|extension")
_AWK_BEFORE_REGEX: Final = frozenset([*"(,~!&{};=?:", "||", ""])

_FIND_FLAGS: Final = frozenset(
    "! ( ) , -a -and -o -or -not -print -print0 -ls -prune -quit -empty -readable -writable -executable -true -false "
    "-depth -xdev -mount -daystart -nouser -nogroup -noleaf".split()
)
_FIND_TESTS: Final = frozenset(
    "-name -iname -path -ipath -wholename -regex -iregex -regextype -type -xtype -size -mtime -mmin -atime -amin "
    "-ctime -cmin -newer -newermt -perm -user -group -uid -gid -links -inum -lname -samefile -maxdepth -mindepth "
    "-printf -fstype".split()
)


def is_harmless_sed(script: str) -> bool:
    """Return whether a sed script has only commands that neither run a program nor open a file."""
    script, position = script.replace(SAFE_WORD, "0").rstrip("; \t\n"), 0
    while position < len(script) and UNKNOWN not in script:
        address = _SED_RANGE.match(script, position)
        assert address is not None
        if (command := _SED_COMMAND.match(script, address.end())) is None:
            return False
        # Versions of sed disagree on whether a delimiter in brackets ends the expression.
        if any("[" in _SED_BRACKET.sub("", part) for part in (*address[0].split("/"), command["regex"] or "")):
            return False
        position = command.end()
    return UNKNOWN not in script


def is_harmless_awk(script: str) -> bool:
    """Return whether an awk program neither runs a program, nor opens a file, nor reads the environment."""
    previous, is_printing, position = "", False, 0
    while (token := _AWK_TOKEN.search(script, position)) is not None:
        text, position = token[0], token.end()
        if text == "/":
            regex = _AWK_REGEX.match(script, token.start())
            if regex is not None and previous in _AWK_BEFORE_REGEX:
                text, position = "/regex/", regex.end()
                if "[" in _SED_BRACKET.sub("", regex[0]):
                    return False
            elif regex is not None and (regex[0].count('"') % 2 or {*"#;}"} & {*regex[0]}):
                return False  # as a division or as an expression, it would hide different parts
        elif (
            text in ('"', "#", "@", "|")
            or (text == ">" and is_printing)
            or (text[0] != '"' and _AWK_FORBIDDEN.search(text))
        ):
            return False
        is_printing = "print" in text[: len(text) * (text[0] not in '"/')] or (is_printing and text not in (";", "}"))
        previous = text
    return UNKNOWN not in script


class FindExpression(NamedTuple):
    """What `find` is asked to do. ``found`` are patterns for all paths that it can find."""

    found: list[Value]
    commands: list[list[Value]]
    deletes: Value | None
    prints_paths: bool


def parse_find(words: Sequence[Value]) -> FindExpression | Value:
    """Read the words after `find`. Return the first word that is not known to be harmless, if there is one."""
    index = next((at for at, word in enumerate(words) if word.text[:1] in ("-", "(", "!")), len(words))
    commands: list[list[Value]] = []
    roots, deletes, flags, name = words[:index], None, set(), "*"
    if (unknown := next((root for root in roots if root.text.startswith(UNKNOWN)), None)) is not None:
        return unknown
    while index < len(words):
        word = words[index]
        index += 1
        flags.add(word.text)
        if word.text in _FIND_TESTS and index < len(words):
            # Only a name in front of every action narrows what they get.
            is_first = name == "*" and not commands and deletes is None and flags.isdisjoint(("-print", "-print0"))
            is_negated = words[index - 2].text in ("!", "-not") and index > 1
            name = words[index].text if word.text in ("-name", "-iname") and is_first and not is_negated else name
            index += 1
        elif word.text == "-exec" and (end := _find_exec_end(words, index)) is not None:
            commands.append([*words[index:end]])
            index = end + 1
        elif word.text == "-delete":
            deletes = word
        elif word.text not in _FIND_FLAGS:
            return word
    name = name if flags.isdisjoint(("-o", "-or", ",", "(")) and "/" not in name else "*"
    found = [root._replace(text=f"{root.text}/**/{name}") for root in roots or [Value(".")]]
    return FindExpression(found, commands, deletes, not commands and flags.isdisjoint(("-printf", "-ls")))


def _find_exec_end(words: Sequence[Value], start: int) -> int | None:
    for index in range(start, len(words)):
        if UNKNOWN in words[index].text:  # it could be the `;`
            return None
        if words[index].text == ";" or (words[index].text == "+" and words[index - 1].text == "{}"):
            return index
    return None
