"""Predict what some commands print, as far as that follows from their words. Pure.

The output of one command can become the arguments of another, so `rm $(cat list)` could delete anything. Output
therefore counts as unknown, except for the commands here. They let everyday commands such as
`git diff $(git merge-base main HEAD)` and `find src -name '*.py' | xargs wc -l` pass without a reviewer:

    >>> def predict(command):
    ...     return predict_output([Value(text) for text in command.split()], None, "/home/dev/shop")
    >>> predict("git ls-files *.py")
    Stream(text='./***/*.py', is_list=True, may_be_empty=True)
    >>> predict("git merge-base main HEAD").text == SAFE_WORD
    True
    >>> predict("cat list") is None
    True
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Value
from sluicegate.policies.calls.reach import ANY_DEPTH, ANY_VISIBLE_DEPTH

SEPARATOR: Final = "\ue002"
"""Separates the words in a predicted text. Unlike a space, it ends a word inside quotes too."""

_REVISION: Final = r"\w[\w./~^@{}-]*"
"""Matches a git revision that is not an option, such as `origin/main` or `HEAD~2`."""
_PRINTS_TOKENS: Final = re.compile(
    r"git (?:-C \S+ )?(?:"
    r"rev-parse(?: --(?:short(?:=\d+)?|verify))*(?: (?:HEAD|main|master|origin/)[\w/~^-]*)|"
    rf"merge-base(?: {_REVISION})+|"
    rf"rev-list(?: (?:--count|--all|-n|-\d+|--max-parents=0|{_REVISION}))+|"
    rf"log(?: (?:-n|-\d+|--all|--reverse|{_REVISION}))* --(?:pretty=format:|pretty=|format=)%[hH]"
    rf"(?: (?:-n|-\d+|{_REVISION}))*)|"
    r"gh (?:pr|repo|run|issue) (?:view|list)(?: [\w./#=,-]+)* (?:-q|--jq) "
    r"(?:\.\[0?\])?\.(?:number|nameWithOwner|databaseId|headRefOid|(?:author|owner)\.login)|"
    r"seq(?: \d+){1,3}"
)
"""Matches commands that print only hashes, numbers or logins: `git rev-parse HEAD`, `gh pr view -q .number`, `seq 3`.

The name of a branch or tag does not belong here, because an agent can choose it. Git accepts names that are an option
(`--output=x`), a path (`proc/self/environ`) or a piece of code (`a;reboot`).
"""
_PRINTS_ONE_TOKEN: Final = re.compile(
    # Other fields of a date can be blank or start with a blank, as `%n` and `%e` do.
    r"date(?: -u)? \+(?:%(?:-?[YymdHMSsFTjuVbBaA]|\d?N)[\w:.-]*)+(?:%[zZ])?|"
    r"nproc|whoami|hostname|id -[ug]|uname(?: -[smr])?|uuidgen|wc -[lcw]"
)
"""Matches commands that always print exactly one harmless word: `date +%Y-%m-%d`, `nproc`, `wc -l`."""
_KEEPS_LINES: Final = re.compile(
    r"(?:head|tail)(?: -n)?(?: [-+]?\d+)?|sort(?: -[urnVz]+)*|uniq|cat|grep(?: -[vEFiwx]+)* [^-\s]\S*"
)
"""Matches filters that select or reorder lines without changing them: `head -5`, `sort -u`, `grep -v test`."""
_LISTS_FILES: Final = re.compile(
    rf"git (?:ls-files(?: -[zm])*|diff(?: (?:--cached|--staged|--diff-filter=\w+|{_REVISION}))* --name-only"
    rf"(?: (?:--cached|--staged|--diff-filter=\w+|{_REVISION}))*)(?: --)?(?: (?P<name>\*\.\w+))?"
)
"""Matches git commands that print paths: `git ls-files *.py`, `git diff --cached --name-only`."""
_MAKES_TEMPORARY: Final = re.compile(r"mktemp(?: -d)?(?: -t [\w.-]+| /tmp/[\w-][\w.-]*)?")
"""Matches `mktemp`, `mktemp -d` and `mktemp /tmp/build.XXXX`."""
_GO_FOLDER: Final = re.compile(r"go env GO(?:PATH|ROOT|MODCACHE)")
"""Matches commands that print one of Go's folders, such as `go env GOPATH`."""
_SIMPLE_GREP_OPTIONS: Final = re.compile(r"(?:-[rRliEFwIZ0]+|--include=\*\.\w+)+")
"""Matches the options of a simple search, joined without spaces: `-rl--include=*.py`."""
_INCLUDE_OPTION: Final = re.compile(r"--include=(\*\.\w+)")


class Stream(NamedTuple):
    """The known input or output of a command.

    Without ``is_list``, ``text`` is the content itself. With ``is_list``, ``text`` consists of patterns, and the
    content is any number of lines that match them: `src/**/*.py` describes what `find src -name '*.py'` prints.
    """

    text: str
    is_list: bool = False
    may_be_empty: bool = False
    """Whether the command can also print nothing, because it fails or finds nothing."""


def list_paths(patterns: Sequence[str]) -> Stream:
    """Return the output of a command that prints paths that fit these patterns."""
    return Stream(SEPARATOR.join(patterns), is_list=True, may_be_empty=True)


def predict_output(words: Sequence[Value], stdin: Stream | None, workspace: str | None) -> Stream | None:
    """Return what a command prints, or None if that is unknown.

    ``workspace`` must be None unless the command runs in the workspace's top folder.
    """
    texts = [word.text for word in words]
    name, arguments = texts[0], texts[1:]
    line = " ".join(texts).replace(SAFE_WORD, "0")
    if UNKNOWN in line or len(line) > 10_000:
        return None
    if name == "echo":
        # The output of `echo -e 'a\nb'` depends on the shell, and that of `echo *` on the folder.
        is_plain = "\\" not in line and not line.startswith("echo -") and not any(word.is_pattern for word in words)
        return Stream(" ".join(arguments) + "\n") if is_plain else None
    if stdin is not None and texts == ["cat"]:
        return stdin
    if stdin is not None and stdin.is_list and _KEEPS_LINES.fullmatch(line):
        return stdin._replace(may_be_empty=True)
    # The patterns below take each space for the end of a word.
    if len(line) > 300 or any(" " in text for text in texts):
        return None
    prints_one_token = _PRINTS_ONE_TOKEN.fullmatch(line) is not None
    if prints_one_token or _PRINTS_TOKENS.fullmatch(line):
        return Stream(SAFE_WORD, is_list=True, may_be_empty=not prints_one_token)
    if line == "git rev-parse --show-toplevel":
        return None if workspace is None else Stream(workspace)
    return _predict_paths(name, arguments, line)


def _predict_paths(name: str, arguments: Sequence[str], line: str) -> Stream | None:
    """Return the output of a command that prints paths, or None for any other command."""
    options = "".join(argument for argument in arguments if argument.startswith("-"))
    operands = [argument for argument in arguments if not argument.startswith("-")]
    if _MAKES_TEMPORARY.fullmatch(line):
        # `mktemp /tmp/build` fails, because its template does not end in `X`s.
        may_fail = bool(operands) and not operands[0].endswith("XXX")
        return Stream(f"/tmp/tmp.{SAFE_WORD}", may_be_empty=may_fail)  # noqa: S108  # a description, not a file
    if _GO_FOLDER.fullmatch(line):
        return Stream(f"~/go/{SAFE_WORD}", may_be_empty=True)
    if listing := _LISTS_FILES.fullmatch(line):
        return list_paths([f"./{ANY_VISIBLE_DEPTH}/{listing['name'] or '*'}"])
    if name == "ls" and set(options) <= set("-1trdS"):
        # `ls -d src` and `ls *.py` print their operands, while `ls src` can print any name.
        are_all_patterns = bool(operands) and all("*" in path for path in operands)
        if "d" in options or are_all_patterns:
            return list_paths(operands or ["."])
        return list_paths(["*", *operands])
    if name in ("grep", "rg"):
        return _predict_matching_files(options, roots=operands[1:])
    if name in ("basename", "dirname") and len(arguments) == 1:
        return _predict_path_part(name, arguments[0].rstrip("/"))
    return None


def _predict_matching_files(options: str, roots: Sequence[str]) -> Stream | None:
    """Return the output of a search that prints only the names of files, such as `grep -rl TODO src`."""
    if not roots or not _SIMPLE_GREP_OPTIONS.fullmatch(options):
        return None
    if "l" not in _INCLUDE_OPTION.sub("", options):
        return None
    names = _INCLUDE_OPTION.findall(options) or ["*"]
    return list_paths([f"{root}/**/{name}" for root in roots for name in names])


def _predict_path_part(program: str, path: str) -> Stream | None:
    """Return what `basename` or `dirname` prints for a path without a final slash."""
    if "/" not in path[1:]:
        return None
    folder, _, last_name = path.rpartition("/")
    if program == "basename":
        return Stream(last_name, is_list=True)
    # `find src -name 's*'` also prints `src` itself, and the parent of `src` does not match `src/**`.
    root, any_depth, _ = folder.partition(f"/{ANY_DEPTH}")
    matches_root = bool(any_depth) and root != "." and fnmatchcase(root.rpartition("/")[2], last_name)
    if matches_root or ANY_DEPTH in last_name:
        return None
    return Stream(folder, is_list=True)
