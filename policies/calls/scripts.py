"""Check that a script of `sed` or `awk` only transforms text, and read the expression of `find`. Pure.

These programs look like readers, but each has a language that can run commands and write files. Only the parts of these
languages that are known to be harmless are accepted:

    >>> is_harmless_sed("s/old/new/g"), is_harmless_sed("1e rm -rf src")
    (True, False)
    >>> is_harmless_awk("{ print $1 }"), is_harmless_awk('{ system("rm " $1) }')
    (True, False)
    >>> expression = parse_find([Value(text) for text in "src -name *.pyc -delete".split()])
    >>> expression.found[0].text, expression.deletes.text
    ('src/**/*.pyc', '-delete')
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Value
from sluicegate.policies.parsing.work import spend

_SED_REGEX: Final = r"(?>(?:\\.|[^\\/\n])*)"
r"""Matches the text between two slashes, such as `a\/b` in `/a\/b/`."""
_SED_ADDRESS: Final = rf"(?:[0-9]+(?:~[0-9]+)?|\$|/{_SED_REGEX}/I?)"
"""Matches one address: `5`, `1~2`, `$` or `/word/`."""
_SED_RANGE: Final = re.compile(rf"[\s;]*(?:{_SED_ADDRESS}(?: *, *(?:{_SED_ADDRESS}|[+~][0-9]+))?)? *(?:! *)?")
"""Matches what precedes a command, such as `1,20`, `/start/,+3` or `$!`. It may be empty."""
_SED_COMMAND: Final = re.compile(
    # A brace, a command without an argument (`p`), or a label or jump (`:top`, `b top`).
    r"\{|(?:[pdqQnNDPhHgGxl=}]|[:bt] ?\w*|"
    # A substitution such as `s/old/new/g` or `s|a|b|`, without the flags `e` (execute) and `w` (write).
    r"[sy](?P<mark>[/|#@,:!%_~])(?P<regex>(?>(?:\\.|(?!(?P=mark))[^\\\n])*))(?P=mark)"
    r"(?>(?:\\.|(?!(?P=mark))[^\\\n])*)(?P=mark)[gpiImM0-9]*)[ \t]*(?=[;\n}]|\Z)|"
    # A command that takes the rest of the line as text, such as `a new line`.
    r"[aic](?:\\\n)?(?>(?:\\.|[^\\\n])*)(?=\n|\Z)",
    re.DOTALL,
)
_ESCAPE_OR_BRACKETS: Final = re.compile(r"\\.|\[\^?+\]?+(?>(?:\[:\w+:\]|[^\]])*)\]", re.DOTALL)
r"""Matches an escape such as `\[`, or complete brackets such as `[^[:space:]]`, in a regular expression."""
_AWK_TOKEN: Final = re.compile(r'"(?>(?:\\.|[^"\\\n])*)"|[\w$.]+|\|\||\S', re.DOTALL)
"""Matches one token: a string such as `"a b"`, a word such as `$1`, `||`, or any other single character."""
_AWK_REGEX: Final = re.compile(r"/(?>(?:\\.|[^/\\\n])*)/")
"""Matches a regular expression with its slashes, such as `/^error/`."""
_AWK_FORBIDDEN: Final = re.compile(r"system|getline|ENVIRON|ARG[VC]|SYMTAB|PROCINFO|extension")
"""Finds the names with which awk runs programs, opens other files or reads the environment."""
_AWK_BEFORE_REGEX: Final = frozenset([*"(,~!&{};=?:", "||", ""])
"""The tokens after which `/` starts a regular expression and cannot be a division."""

_FIND_FLAGS: Final = frozenset(
    "! ( ) , -a -and -o -or -not -print -print0 -ls -prune -quit -empty -readable -writable -executable -true -false "
    "-depth -xdev -mount -daystart -nouser -nogroup -noleaf".split()
)
"""The harmless words of `find` that take no value."""
_FIND_TESTS: Final = frozenset(
    "-name -iname -path -ipath -wholename -regex -iregex -regextype -type -xtype -size -mtime -mmin -atime -amin "
    "-ctime -cmin -newer -newermt -perm -user -group -uid -gid -links -inum -lname -samefile -maxdepth -mindepth "
    "-printf -fstype".split()
)
"""The harmless words of `find` that take one value."""


def is_harmless_sed(script: str) -> bool:
    """Return whether a sed script has only commands that neither run a program nor open a file."""
    if UNKNOWN in script:
        return False
    script = script.replace(SAFE_WORD, "0").rstrip("; \t\n")
    position = 0
    while position < len(script):
        address = _SED_RANGE.match(script, position)
        assert address is not None
        command = _SED_COMMAND.match(script, address.end())
        if command is None:
            return False
        regexes = [*address[0].split("/"), command["regex"] or ""]
        if any(_has_open_bracket(regex) for regex in regexes):
            return False
        position = command.end()
    return True


def _has_open_bracket(regex: str) -> bool:
    """Return whether a regular expression ends inside brackets, as the first one in `s/[/]/x/` does.

    Versions of sed and awk disagree on whether such a slash ends the expression, and so on what the commands are.
    """
    spend(regex.count("[") * len(regex) // 20)  # each open bracket is followed to the end
    return "[" in _ESCAPE_OR_BRACKETS.sub("", regex)


def is_harmless_awk(script: str) -> bool:
    """Return whether an awk program neither runs a program, nor opens a file, nor reads the environment."""
    if UNKNOWN in script:
        return False
    previous = ""
    is_in_print = False
    position = 0
    while (token := _AWK_TOKEN.search(script, position)) is not None:
        text, position = token[0], token.end()
        regex = _AWK_REGEX.match(script, token.start()) if text == "/" else None
        if regex is not None and previous in _AWK_BEFORE_REGEX:
            if _has_open_bracket(regex[0]):
                return False
            text, position = "/regex/", regex.end()
        elif regex is not None:
            # The slash may be a division or start a regular expression. In `a /"/ ...`, the two readings disagree on
            # which of the later text is code.
            has_open_quote = regex[0].count('"') % 2 == 1
            if has_open_quote or any(sign in regex[0] for sign in "#;}"):
                return False
        elif _is_forbidden_in_awk(text, is_in_print=is_in_print):
            return False

        if "print" in text and not text.startswith('"'):
            is_in_print = True
        elif text in (";", "}"):
            is_in_print = False
        previous = text
    return True


def _is_forbidden_in_awk(token: str, *, is_in_print: bool) -> bool:
    # An unclosed string or a comment could hide code. `@load` loads code, and `print | "sh"` runs a program.
    if token in ('"', "#", "@", "|"):
        return True
    # `print > "file"` writes a file, while `$1 > 5` only compares.
    if token == ">":
        return is_in_print
    return not token.startswith('"') and _AWK_FORBIDDEN.search(token) is not None


class FindExpression(NamedTuple):
    """What `find` is asked to do.

    ``found`` are patterns for all paths that it can find, ``commands`` are the words of each `-exec`, and ``deletes``
    is the word `-delete` if it is given. ``prints_paths`` says whether the output consists of paths only.
    """

    found: list[Value]
    commands: list[list[Value]]
    deletes: Value | None
    prints_paths: bool


def parse_find(words: Sequence[Value]) -> FindExpression | Value:
    """Read the words after `find`. If a word is not known to be harmless, return that word instead."""
    roots = [*takewhile(lambda word: not word.text.startswith(("-", "(", "!")), words)]
    for root in roots:
        if root.text.startswith(UNKNOWN):  # in `find $x`, it could be `-delete`
            return root

    commands: list[list[Value]] = []
    deletes = None
    seen: set[str] = set()
    name = "*"
    index = len(roots)
    while index < len(words):
        word = words[index]
        is_negated = index > 0 and words[index - 1].text in ("!", "-not")
        seen.add(word.text)
        index += 1
        if word.text in _FIND_TESTS and index < len(words):
            # A name narrows only the actions after it: `find . -delete -name '*.pyc'` deletes everything.
            follows_action = not seen.isdisjoint(("-exec", "-delete", "-print", "-print0"))
            if word.text in ("-name", "-iname") and name == "*" and not follows_action and not is_negated:
                name = words[index].text
            index += 1
        elif word.text == "-exec":
            end = _find_exec_end(words, index)
            if end is None:
                return word
            commands.append([*words[index:end]])
            index = end + 1
        elif word.text == "-delete":
            deletes = word
        elif word.text not in _FIND_FLAGS:
            return word

    # `find . -name '*.pyc' -o -type f` finds other names too.
    has_alternatives = not seen.isdisjoint(("-o", "-or", ",", "("))
    if has_alternatives or "/" in name:
        name = "*"
    found = [root._replace(text=f"{root.text}/**/{name}") for root in roots or [Value(".")]]
    prints_paths = not commands and seen.isdisjoint(("-printf", "-ls"))
    return FindExpression(found, commands, deletes, prints_paths)


def _find_exec_end(words: Sequence[Value], start: int) -> int | None:
    """Return the index of the `;`, or of the `+` after `{}`, that ends an `-exec`. Return None if that is unclear."""
    for index in range(start, len(words)):
        if UNKNOWN in words[index].text:  # it could be the `;`
            return None
        if words[index].text == ";" or (words[index].text == "+" and words[index - 1].text == "{}"):
            return index
    return None
