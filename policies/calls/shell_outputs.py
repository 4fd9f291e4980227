"""What some commands print, as far as it follows from their words. Pure.

With this, `git diff $(git merge-base main HEAD)` and `find src -name '*.py' | xargs wc -l` need no person. The output
of every other command is unknown.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from sluicegate.policies.calls.programs import REF_NAME, SAFE_WORD, UNKNOWN, Value
from sluicegate.policies.calls.reach import ANY_DEPTH, ANY_VISIBLE_DEPTH

SEPARATOR: Final = "\ue002"
"""Ends a word, also inside quotes."""

_REVISION: Final = r"\w[\w./~^@{}-]*"
_PRINTS_TOKENS: Final = re.compile(
    r"git (?:-C \S+ )?(?:"
    r"rev-parse(?: --(?:short(?:=\d+)?|abbrev-ref|verify))*(?: (?:HEAD|main|master|origin/)[\w/~^-]*)|"
    rf"merge-base(?: {_REVISION})+|branch --show-current|describe(?: --(?:tags|always|abbrev=\d+))*|"
    rf"rev-list(?: (?:--count|--all|-n|-\d+|--max-parents=0|{_REVISION}))+|"
    rf"log(?: (?:-n|-\d+|--all|--reverse|{_REVISION}))* --(?:pretty=format:|pretty=|format=)%[hH]"
    rf"(?: (?:-n|-\d+|{_REVISION}))*)|"
    r"gh (?:pr|repo|run|issue) (?:view|list)(?: [\w./#=,-]+)* (?:-q|--jq) "
    r"(?:\.\[0?\])?\.(?:number|nameWithOwner|databaseId|headRefOid|headRefName|baseRefName|(?:author|owner)\.login)|"
    r"seq(?: \d+){1,3}"
)
_PRINTS_REF_NAME: Final = re.compile(r" (?:--abbrev-ref|--show-current|describe)\b|RefName\Z")
"""Which of those commands print the name of a branch or tag."""
_PRINTS_ONE_TOKEN: Final = re.compile(
    # Other fields of a date can be blank or start with a blank, as `%n` and `%e` do.
    r"date(?: -u)? \+(?:%(?:-?[YymdHMSsFTjuVbBaA]|\d?N)[\w:.-]*)+(?:%[zZ])?|"
    r"nproc|whoami|id -[ug]|uname(?: -[smr])?|uuidgen|wc -[lcw]"
)
_KEEPS_LINES: Final = re.compile(
    r"(?:head|tail)(?: -n)?(?: [-+]?\d+)?|sort(?: -[urnVz]+)*|uniq|cat|grep(?: -[vEFiwx]+)* [^-\s]\S*"
)
_LISTS_FILES: Final = re.compile(
    rf"git (?:ls-files(?: -[zm])*|diff(?: (?:--cached|--staged|--diff-filter=\w+|{_REVISION}))* --name-only"
    rf"(?: (?:--cached|--staged|--diff-filter=\w+|{_REVISION}))*)(?: --)?(?: (?P<name>\*\.\w+))?"
)
_MAKES_TEMPORARY: Final = re.compile(r"mktemp(?: -d)?(?: -t [\w.-]+| /tmp/[\w-][\w.-]*)?")
_GO_FOLDER: Final = re.compile(r"go env GO(?:PATH|ROOT|MODCACHE)")


class Stream(NamedTuple):
    """Known input or output. With ``is_list``, its lines are some of the words that its text stands for."""

    text: str
    is_list: bool = False
    may_be_empty: bool = False
    """Whether the command can also print nothing, because it fails or finds nothing."""


def list_paths(patterns: Sequence[str]) -> Stream:
    """Return the output of a command that prints paths that fit these patterns."""
    return Stream(SEPARATOR.join(patterns), is_list=True, may_be_empty=True)


def predict_output(words: Sequence[Value], stdin: Stream | None, workspace: str | None) -> Stream | None:
    """Return what a known command prints; None if that is unknown. ``workspace`` is None if it runs elsewhere."""
    texts = [word.text for word in words]
    name, arguments, line = texts[0], texts[1:], " ".join(texts).replace(SAFE_WORD, "0")
    if UNKNOWN in line or len(line) > 10_000:
        return None
    if name == "echo":
        is_plain = "\\" not in line and not line.startswith("echo -") and not any(word.is_pattern for word in words)
        return Stream(" ".join(arguments) + "\n") if is_plain else None
    if stdin is not None and (texts == ["cat"] or (stdin.is_list and _KEEPS_LINES.fullmatch(line))):
        return stdin if texts == ["cat"] else stdin._replace(may_be_empty=True)
    if len(line) > 300 or any(" " in text for text in texts):
        return None
    if (is_one := _PRINTS_ONE_TOKEN.fullmatch(line)) or _PRINTS_TOKENS.fullmatch(line):
        word = REF_NAME if _PRINTS_REF_NAME.search(line) else SAFE_WORD
        return Stream(word, is_list=True, may_be_empty=not is_one)
    if line == "git rev-parse --show-toplevel":
        return None if workspace is None else Stream(workspace)
    return _predict_paths(name, arguments, line)


def _predict_paths(name: str, arguments: Sequence[str], line: str) -> Stream | None:
    options = "".join(argument for argument in arguments if argument.startswith("-"))
    plain = [argument for argument in arguments if not argument.startswith("-")]
    if _MAKES_TEMPORARY.fullmatch(line):
        may_fail = bool(plain) and not plain[0].endswith("XXX")
        return Stream(f"/tmp/tmp.{SAFE_WORD}", may_be_empty=may_fail)  # noqa: S108  # a description, not a file
    if _GO_FOLDER.fullmatch(line):
        return Stream(f"~/go/{SAFE_WORD}", may_be_empty=True)
    if listing := _LISTS_FILES.fullmatch(line):
        return list_paths([f"./{ANY_VISIBLE_DEPTH}/{listing['name'] or '*'}"])
    if name == "ls" and {*options} <= {*"-1trdS"}:
        return list_paths(
            (plain or ["."]) if "d" in options or (plain and all("*" in path for path in plain)) else ["*", *plain]
        )
    if name in ("grep", "rg") and re.fullmatch(r"(?:-[rRliEFwIZ0]+|--include=\*\.\w+)+", options) and len(plain) > 1:
        names = re.findall(r"=(\*\.\w+)", options) or ["*"]
        is_listing = "l" in re.sub(r"--include=\*\.\w+", "", options)
        return list_paths([f"{root}/**/{name}" for root in plain[1:] for name in names]) if is_listing else None
    if name in ("basename", "dirname") and len(arguments) == 1 and "/" in (path := arguments[0]).rstrip("/")[1:]:
        folder, _, last = path.rstrip("/").rpartition("/")
        # `find` also prints the folder in which it starts, and the parent of that one fits no pattern below it.
        root, walks, _ = folder.partition(f"/{ANY_DEPTH}")
        may_be_root = ANY_DEPTH in last or (walks and root != "." and fnmatchcase(root.rpartition("/")[2], last))
        if name == "basename" or not may_be_root:
            return Stream(last if name == "basename" else folder, is_list=True)
    return None
