"""Choose which files of a project are hidden from Claude Code's sandbox.

A file with a secret's name stays visible if it is an example, or if git has its exact content, as is usual for `.npmrc`
and `.env.test`. A script could read that content from git anyway, and `git diff` fails if the file is hidden.

The sandbox's `allowRead` would follow a symlink that a script has put in such a file's place. So the exceptions are cut
out of the pattern instead, which then still covers the secrets that are created later:

    >>> subtract_names(".env.*", [".env.ci"])
    ['.env.', '.env.[0-9A-BD-Za-bd-z._-]*', '.env.c', '.env.c[0-9A-HJ-Za-hj-z._-]*', '.env.ci?*']
"""

from __future__ import annotations

import hashlib
import os
import string
import subprocess
from collections.abc import Collection, Iterable
from contextlib import suppress
from fnmatch import fnmatch
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from sluicegate.integrations.claude_code.sandbox_openings import is_literal

GIT_SEC_MAX: Final = 20
_NESTED_SECRETS: Final = tuple(f"{'*/' * depth}{name}" for depth in (1, 2) for name in (".env", ".env.local"))
"""With `**`, Claude Code would search all of `node_modules` before each command."""
_USUAL_EXAMPLE: Final = ".env.example"
"""Agents often add this file to a project, so it is visible even if it does not exist yet."""


def is_anchored(pattern: str) -> bool:
    """Return whether a pattern of paths starts at the root or at the home folder."""
    return pattern.startswith(("/", "~/"))


def list_relative(patterns: Iterable[str]) -> list[str]:
    """Return the patterns that start at the top of a project, and that need no search of its whole tree."""
    return [pattern for pattern in patterns if not is_anchored(pattern) and "**" not in pattern]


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
    """Return patterns for the usual matches of ``pattern``, except the names. Its only wildcard is a final `*`."""
    patterns = []
    for prefix in sorted({name[:end] for name in names for end in range(len(pattern) - 1, len(name) + 1)}):
        following = {name[len(prefix)].lower() for name in names if name.startswith(prefix) and name != prefix}
        patterns += [prefix] * (prefix not in names)
        patterns.append(f"{prefix}{_build_class_without(following)}*" if following else f"{prefix}?*")
    return patterns


def _read_git_index(folder: Path, names: Collection[str]) -> dict[str, str]:
    """Return git's hash of each of these files that it tracks. Nothing counts as tracked if git fails."""
    # Reading the index runs no program of the repository, except for this monitor.
    git = ["git", "-c", "core.fsmonitor=false", "--literal-pathspecs", "ls-files", "--stage", "-z", "--", *names]
    with suppress(OSError, subprocess.SubprocessError):
        # A script may have planted its own `git` in a folder on the user's PATH.
        done = subprocess.run(
            git, cwd=folder, env={"PATH": os.defpath}, capture_output=True, timeout=GIT_SEC_MAX, check=True
        )
        entries = (line.split("\t", 1) for line in os.fsdecode(done.stdout).split("\0")[:-1])
        return {name: fields.split()[1] for fields, name in entries}
    return {}


def _has_content(file: Path, git_hash: str | None) -> bool:
    """A script can add any name to git's index, but it cannot know the hash of a file that is hidden from it."""
    if git_hash is None or not file.is_file():
        return False
    content = file.read_bytes()
    blob = b"blob %d\0%s" % (len(content), content)
    return git_hash in (hashlib.new(name, blob, usedforsecurity=False).hexdigest() for name in ("sha1", "sha256"))


class ProjectSecrets:
    """The files with a secret's name in one checkout. Names are relative to its folder. Raises OSError.

    Attributes:
        hidden: The existing files that a confined command must not read.
        tracked: Git's hash of each file with a secret's name that it tracks.
    """

    def __init__(self, terms: dict[str, Any], folder: Path) -> None:
        self._examples = terms["not_secret"]
        self._matches = {
            pattern: [str(file.relative_to(folder)) for file in sorted(folder.glob(pattern))]
            for pattern in list_relative([*terms["secret"], *_NESTED_SECRETS])
        }
        names = sorted({name for found in self._matches.values() for name in found if not self._is_example(name)})
        self.tracked = _read_git_index(folder, names) if names else {}
        self.hidden = [name for name in names if not _has_content(folder / name, self.tracked.get(name))]

    def _is_example(self, name: str) -> bool:
        return any(fnmatch(Path(name).name, pattern) for pattern in self._examples)

    def list_patterns(self) -> list[str]:
        """Return patterns that match the hidden files and no visible one, and as many later secrets as possible."""
        patterns = []
        for pattern, names in self._matches.items():
            visible = [name for name in names if name not in self.hidden]
            if fnmatch(_USUAL_EXAMPLE, pattern) and self._is_example(_USUAL_EXAMPLE):
                visible.append(_USUAL_EXAMPLE)
            if not visible:
                patterns.append(pattern)
            elif pattern[-1] == "*" and is_literal("".join([pattern[:-1], *visible])):
                patterns += subtract_names(pattern, visible)
            else:
                patterns += [name for name in names if name in self.hidden]
        return patterns
