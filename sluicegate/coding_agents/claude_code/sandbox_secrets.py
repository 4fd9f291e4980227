"""Choose which files of a project are hidden from Claude Code's sandbox.

A file with a secret's name stays visible if it is an example, or if git has its exact content, as is usual for `.npmrc`
and `.env.test`. A script could read that content from git anyway, and `git diff` fails if the file is hidden.

The sandbox's `allowRead` would follow a symlink that a script has put in such a file's place. So the exceptions are cut
out of the pattern instead, which then still covers the secrets that are created later:

    >>> subtract_names(".env.*", [".env.ci"])
    ['.env.', '.env.[0-9A-BD-Za-bd-z._-]*', '.env.c', '.env.c[0-9A-HJ-Za-hj-z._-]*', '.env.ci?*']

No list of patterns covers every later secret. So `mod.js` looks for the others before each command, with the same
search; see `build_watch` and `secrets_search.py`.
"""

from __future__ import annotations

import json
import os
import re
import string
from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatch, translate
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from sluicegate.coding_agents.claude_code.sandbox_openings import is_literal
from sluicegate.coding_agents.claude_code.secrets_search import find_secret_names, list_tracked, look_up_in_git
from sluicegate.schemas.errors import BadInput

_NESTED_SECRETS: Final = tuple(f"{'*/' * depth}{name}" for depth in (1, 2) for name in (".env", ".env*.local"))
"""With `**`, Claude Code would search all of `node_modules` before each command."""
_NESTED_BY_NAME: Final = ("*/.env.*", "*/*/.env.*")
"""Only the existing matches are hidden, because each exception would add many searches to each command."""
_ENVIRONMENTS: Final = tuple(f"{'*/' * depth}.env/pyvenv.cfg" for depth in (0, 1, 2))
"""Some people give a virtual environment this name."""
_USUAL_EXAMPLE: Final = ".env.example"
"""Agents often add this file to a project, so it is visible even if it does not exist yet."""


def is_anchored(pattern: str) -> bool:
    """Return whether a pattern of paths starts at the root or at the home folder."""
    return pattern.startswith(("/", "~/"))


def list_relative(patterns: Iterable[str]) -> list[str]:
    """Return the patterns that start at the top of a project, and that need no search of its whole tree."""
    return [pattern for pattern in patterns if not is_anchored(pattern) and "**" not in pattern]


def find_files(patterns: Iterable[str], folders: Sequence[Path]) -> list[Path]:
    """Return the files that match from the top of one of the folders."""
    return [file for pattern in patterns for folder in folders for file in sorted(folder.glob(pattern))]


def ignore_case(pattern: str) -> str:
    """Return a pattern that matches in any case, as the gate's do. AWS, for example, exports `ann_accessKeys.csv`."""
    return re.sub(r"\[.*?\]|([A-Za-z])", lambda one: f"[{one[1]}{one[1].swapcase()}]" if one[1] else one[0], pattern)


def quote_path(path: Path) -> str:
    """Return an entry of `denyRead` that matches a path. The sandbox cannot quote a bracket, so `?` stands for it."""
    return re.sub(r"[][*{}]", "?", str(path))


def _list_searched(terms: dict[str, Any]) -> list[str]:
    return list_relative([*terms["secret"], *_NESTED_SECRETS, *_NESTED_BY_NAME])


def build_watch(terms: dict[str, Any], folder: Path) -> dict[str, str]:
    """Return the variables for Claude Code's settings that tell the mod which files of a project must be hidden."""
    watch = {"folder": str(folder), "patterns": _list_searched(terms), "examples": terms["not_secret"]}
    return {"SLUICEGATE_HIDDEN_FILES": json.dumps(watch)}


def _build_class_without(excluded: Collection[str]) -> str:
    """Return a class of the other usual characters. The sandbox cannot negate one, and permission rules ignore case."""
    runs = (
        [*run]
        for alphabet in (string.digits, string.ascii_uppercase, string.ascii_lowercase, *"._-")
        for is_excluded, run in groupby(alphabet, lambda sign: sign.lower() in excluded)
        if not is_excluded
    )
    return "[" + "".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else run[0] for run in runs) + "]"


def subtract_names(pattern: str, names: Collection[str]) -> list[str]:
    """Return patterns for the usual matches of ``pattern``, except the names.

    That is possible only if its one wildcard is a final `*`. Otherwise the result is empty, unless there are no names.
    """
    if not names:
        return [pattern]
    if pattern[-1] != "*" or not is_literal("".join([pattern[:-1], *names])):
        return []
    patterns = []
    for prefix in sorted({name[:end] for name in names for end in range(len(pattern) - 1, len(name) + 1)}):
        following = {name[len(prefix)].lower() for name in names if name.startswith(prefix) and name != prefix}
        patterns += [prefix] * (prefix not in names)
        patterns.append(f"{prefix}{_build_class_without(following)}*" if following else f"{prefix}?*")
    return patterns


def _add_folders(names: Iterable[str]) -> set[str]:
    return {str(path) for name in names for path in (Path(name), *Path(name).parents[:-1])}


def _matches(name: str, pattern: str) -> bool:
    """Return whether a relative name matches a pattern as a whole. No wildcard matches a slash."""
    return Path("/", name).match(f"/{pattern}")


class ProjectSecrets:
    """The files with a secret's name in one of a project's checkouts. Names are relative to it.

    Raises BadInput if the search does not finish or a secret cannot be hidden, or OSError.

    Attributes:
        needed: The paths with a secret's name that tools need, and their folders. These are the files that git tracks,
            at any depth, and virtual environments.
        committed: The files that the search has found and whose content git has, and their folders.
        hidden: The existing files and folders that a confined command must not read.
    """

    def __init__(self, terms: dict[str, Any], folder: Path) -> None:
        self._folder, self._examples = folder, terms["not_secret"]
        self._patterns = list_relative([*terms["secret"], *_NESTED_SECRETS])
        first_names = (next((part for part in one.split("/") if part != "*"), "*") for one in self._patterns)
        secret_name = re.compile("|".join(map(translate, first_names)), re.IGNORECASE)
        tracked = (name for name in list_tracked(folder) if any(map(secret_name.match, name.split("/"))))
        self._environments = [str(file.parent.relative_to(folder)) for file in find_files(_ENVIRONMENTS, [folder])]
        self.needed = _add_folders([*tracked, *self._environments])

        searched = _list_searched(terms)
        names = {str(Path(name)) for name in find_secret_names(folder, searched)}
        self._in_git = look_up_in_git(folder, sorted(names))
        self.committed = _add_folders(name for name, word in self._in_git.items() if word == "committed")
        self._visible = self.committed | _add_folders([*filter(self._is_example, names), *self._environments])
        self.hidden = sorted({*filter(None, (self._choose_hidden(name, searched) for name in names - self._visible))})
        for name in self.hidden:
            if os.fsencode(name).decode(errors="replace") != name:
                raise BadInput(f"the sandbox cannot hide {str(folder / name)!a}, which is not valid UTF-8; rename it")

    def list_link_targets(self) -> list[str]:
        """Return the real paths of hidden files that are behind a symlink. A script could delete such a link."""
        top = self._folder.resolve()
        return [real for name in self.hidden if (real := os.path.realpath(top / name)) != str(top / name)]

    def _choose_hidden(self, name: str, patterns: Sequence[str]) -> str | None:
        """Return the file, or a secret folder around it, such as `.aws`, if that folder has no visible file."""
        is_secret = False
        for path in sorted(_add_folders([name]), key=len):
            is_secret = is_secret or any(_matches(path.lower(), one.lower()) for one in patterns)
            if is_secret and path not in self._visible:
                return path
        return None  # a folder that cannot be listed; the mod and `status` report those

    def _is_example(self, name: str) -> bool:
        return any(fnmatch(Path(name).name, ignore_case(pattern)) for pattern in self._examples)

    def list_entries(self, needed: Collection[str]) -> list[str]:
        """Return entries for `denyRead` that hide the hidden files, no visible one, and most later secrets.

        The absolute entries protect this checkout. The relative ones also protect a later worktree. They start at
        whichever folder a session starts in, so they spare the names that are ``needed`` in any checkout.
        """
        absolute, relative = [], []
        for pattern in self._patterns:
            visible = {name for name in self._visible if _matches(name, pattern)}
            if fnmatch(_USUAL_EXAMPLE, pattern) and self._is_example(_USUAL_EXAMPLE):
                visible.add(_USUAL_EXAMPLE)
            ends = ("/".join(name.split("/")[-len(pattern.split("/")) :]) for name in needed)
            absolute += subtract_names(pattern, visible)
            relative += subtract_names(pattern, visible | {end for end in ends if fnmatch(end, pattern)})
        # Claude Code can copy ignored files into the worktrees that it creates.
        hidden = [f".claude/worktrees/*/{quote_path(Path(name))}" for name in self.hidden if name not in needed]
        hidden += [quote_path(Path(name)) for name in self.hidden]
        folder = quote_path(self._folder)
        return [*(f"./{one}" for one in relative), *(f"{folder}/{one}" for one in (*absolute, *hidden))]

    def find_outdated(self, entries: Collection[str]) -> str | None:
        """Return which file these entries of `denyRead` should hide and do not, or the other way round."""

        def is_covered(name: str) -> bool:
            path = self._folder / name
            relative = (one[1:] for one in entries if one.startswith("./"))
            absolute = (one for one in entries if one.startswith("/"))
            return str(path) in entries or any(map(Path("/", name).match, relative)) or any(map(path.match, absolute))

        for name in self.hidden:
            if not is_covered(name) and self._in_git.get(name) != "known":
                return f"a confined script could read `{self._folder / name}`"
        for name in filter(is_covered, sorted(self.committed)):
            return f"git tracks `{self._folder / name}`, which the sandbox hides, so `git diff` would fail"
        for name in filter(is_covered, self._environments):
            return f"the sandbox hides the virtual environment `{self._folder / name}`"
        return None
