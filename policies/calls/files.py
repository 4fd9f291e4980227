"""Classify what a call does to a path: inside or outside the workspace, a secret, a protected file. Pure.

`*`, `?` and `[` in a path always count as wildcards, because many programs expand them even in quotes. Letter case is
ignored in all that makes a path more serious, because macOS ignores it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final, Literal, NamedTuple

from sluicegate.policies.calls.reach import ANY_DEPTH, READS_ALL, RunFolder, Search, find_run_folders, may_reach_process
from sluicegate.policies.documents.calls import FilePatterns
from sluicegate.policies.parsing.normal_forms import find_home, fold_path, is_under, normalize_path
from sluicegate.policies.parsing.patterns import Glob

Access = Literal["read", "glob", "search", "write", "write_tree", "delete", "delete_tree", "run"]
"""`search` and the accesses that end in `_tree` reach everything below a folder. `glob` picks the files of a search."""

_WILDCARD: Final = re.compile(r"[*?\[]")
_BROAD_WILDCARD: Final = re.compile(r"\*+(?:[\w.-]*\.\w+)?")
"""`*` or `*.json`: they could match a secret's name, but say nothing that aims at one."""
_ALTERNATIVES: Final = re.compile(r"\{([^{},]*,[^{}]*)\}")
_ALTERNATIVES_MAX: Final = 12
_NAMES_IN_HIDDEN_FOLDERS: Final = ("settings.json", "settings.local.json", ".mcp.json", "config", "pre-commit")
"""Protected files that a search through the whole workspace finds."""
_CLAUDE_FOLDER: Final = re.compile(r"/(?:claude(?:-\d+)?|\.claude/projects)/-\w[\w-]*(?=/)")
"""Claude Code keeps its notes and temporary files for `/home/ann/shop` in folders named `-home-ann-shop`."""
_PACKED_ENDING: Final = re.compile(r"(?:[.-]g?z|_z)\Z")
"""`gunzip` writes the file without it."""
_INSTRUCTION_FILES: Final = ("claude.md", "claude.local.md", "agents.md")
"""Protected files that a plain `*.md` finds."""
_GIT_FOLDER: Final = ".git"
_GIT_MARKER: Final = "head"
"""Git takes any folder with a file `HEAD` for a repository, and runs the commands in its `config` and `hooks`."""
_MISLEADING_WORD: Final = re.compile(r"[.~].*|-.+|.*[*?\[].*")
"""A word that is a parent, a hidden file, the home folder, an option or a wildcard once it stands alone."""
_NETWORK_DEVICES: Final = ("/dev/tcp", "/dev/udp")
_STREAMS: Final = frozenset({"/dev/null", "/dev/stdout", "/dev/stderr", "/dev/stdin", "/dev/fd/1", "/dev/fd/2"})
NAMES_MAX: Final = 64
"""A deeper path counts as unknown."""
RUN_FOLDERS_MAX: Final = 4
"""How many spellings of the run folder a call can bring."""
_WILDCARDS_MAX: Final = 8
"""With more in one name, a path counts as unknown: matching would take too long."""


class Place(NamedTuple):
    """Where a call runs. Both are in normal form; None if unknown. Without a workspace, nothing is inside it."""

    workspace: str | None = None
    cwd: str | None = None
    run_folders: tuple[str, ...] = ()
    """The run folder of the agent API that has passed the call on, in each of its spellings."""

    @property
    def home(self) -> str:
        """The home folder that the workspace is in; `~` if that is unknown."""
        return find_home(self.workspace)

    def contains(self, path: str) -> bool:
        """Return whether a path in normal form is inside the workspace."""
        return self.workspace is not None and is_under(path, self.workspace)


def make_place(workspace: str | None, cwd: str | None = None, run_folders: Sequence[str] = ()) -> Place:
    """Return the place for some folders as given. Without ``cwd``, a call runs in the workspace."""
    folder = None if workspace is None else normalize_path(workspace)
    folder = None if folder == "/" else folder
    working = folder if cwd is None else normalize_path(cwd, None, find_home(folder))
    # The agent can send these itself, so their number and depth are limited like those of any path.
    plain = (path for path in run_folders[:RUN_FOLDERS_MAX] if path.count("/") <= NAMES_MAX)
    return Place(folder, working, tuple(plain))


class _Patterns:
    """Patterns of paths. Each matches a run of names, and so all that lies below it."""

    def __init__(self, patterns: Iterable[str]) -> None:
        folded = [fold_path(pattern).removesuffix("/") for pattern in patterns]
        self.anchored = [pattern for pattern in folded if pattern.startswith("/")]
        self._names = [[Glob(name) for name in pattern.split("/")] for pattern in folded]
        self._parents = {globs[0].pattern for globs in self._names if len(globs) > 1 and globs[0].pattern}
        # Most paths have none of the patterns' longest literal parts.
        starts = sorted({re.escape(max(pattern.split("*"), key=len)) for pattern in folded})
        self._prefilter = re.compile("|".join(starts) or "(?!)")

    def match(self, path: str) -> bool:
        """Return whether a folded path fits a pattern as it is written."""
        return self._prefilter.search(path) is not None and self._match_names(path, expands=False)

    def may_match(self, path: str) -> bool:
        """Return whether a folded path fits a pattern, or has wildcards that aim at one."""
        return self._match_names(path, expands=True) if _WILDCARD.search(path) else self.match(path)

    def covers(self, path: str) -> bool:
        """Return whether a folded path lies under an anchored pattern that has no wildcard."""
        return any(is_under(path, pattern) for pattern in self.anchored)

    def is_parent(self, path: str) -> bool:
        """Return whether a folded path ends in the first folder of a pattern, as `.claude` of `.claude/hooks`."""
        name = path.rpartition("/")[2]
        return name.startswith(".") and any(fnmatchcase(parent, name) for parent in self._parents)

    def _match_names(self, path: str, *, expands: bool) -> bool:
        names = path.split("/")
        for globs in self._names:
            starts = range(len(names) - len(globs) + 1)
            for start in starts[:1] if globs[0].pattern == "" else starts:
                pairs = [*zip(globs, names[start:], strict=False)]
                if not all(glob.matches(name) or (expands and _may_expand_to(name, glob)) for glob, name in pairs):
                    continue
                # `*.pem` aims at the pattern `*.pem`, but `**/*.json` does not aim at `secrets/*.json`.
                is_aimed = any(not _BROAD_WILDCARD.fullmatch(name) for _, name in pairs)
                if not expands or is_aimed or (len(pairs) == 1 and globs[0].matches(names[start])):
                    return True
        return False


def _may_expand_to(name: str, glob: Glob) -> bool:
    """Return whether a name with wildcards matches a typical name of a pattern."""
    if not _WILDCARD.search(name) or not glob.pattern or (glob.pattern[0] == "." and name[0] not in ".["):
        return False
    name = re.sub(r"\[[!^]?\]?(?:\[:\w+:\]|[^\]])*\]", "?", name) if "[:" in name or "[^" in name else name
    stem = _WILDCARD.split(name)[0] if glob.pattern.startswith("*") and len(glob.pattern) > 1 else ""
    if stem and name.endswith("*") and "." not in stem[1:] and name.count("*") == 1:
        return False  # `test_*` is not aimed at `test_.pem`
    return any(
        fnmatchcase(glob.pattern.replace("*", filler), name) for filler in {"", "local", stem.rpartition(".")[0]}
    )


class FileRules:
    """The compiled `files` of some documents. The secrets of those that are also in ``own`` have no exceptions."""

    def __init__(self, documents: Sequence[FilePatterns], own: Sequence[FilePatterns]) -> None:
        def collect(field: str) -> _Patterns:
            return _Patterns(pattern for document in documents for pattern in getattr(document, field))

        self._secret, self._not_secret = collect("secret"), collect("not_secret")
        self._own_secret = _Patterns(pattern for document in own for pattern in document.secret)
        self._gate_settings, self._protected = collect("gate_settings"), collect("protected")
        self._scratch, self._rebuilt, self._data = collect("scratch"), collect("rebuilt"), collect("data")
        self._run_folders = tuple(path for document in own for path in document.run_folder)
        self._own_settings = tuple(pattern for document in own for pattern in document.gate_settings)

    def list_run_folders(self, place: Place) -> Sequence[RunFolder]:
        """Return the run folders that the policy or the call names."""
        return find_run_folders(self._run_folders, self._own_settings, place.run_folders)

    def holds_keys(self, path: str, place: Place, search: Search = READS_ALL) -> bool:
        """Return whether reading below a path in normal form reaches a run folder or the environment of a process."""
        if _is_unclear(path):
            return False
        if search.is_recursive and may_be_parent(path.rpartition("/")[2]):
            return True
        # Users keep the run folder in their project, where a search that leaves it out is everyday work.
        return may_reach_process(fold_path(path), is_tree=True) or any(
            search.is_recursive
            and folder.may_be_below(path)
            and not (place.contains(path) and folder.is_skipped_by(search))
            for folder in self.list_run_folders(place)
        )

    def is_own(self, path: str, place: Place) -> bool:
        """Return whether a path in normal form is in the workspace or a temporary folder."""
        return place.contains(path) or self._scratch.match(fold_path(path))

    def classify(self, access: Access, path: str, place: Place, search: Search = READS_ALL) -> list[str]:
        """Return the kinds of effect that an access to a path in normal form has. ``search`` narrows a `search`."""
        if (braces := _ALTERNATIVES.search(path)) is None:
            if access == "glob":  # whether it leads into a run folder is a question about the whole search
                return self._classify_one("read", path, place)
            kinds = self._classify_one(access, path, place)
            reached = [] if "unknown_value" in kinds else self._classify_reach(access, path, place, search)
            if access.startswith("write") and self._is_misleading(path, place):
                reached.append("unknown_value")
            return [*dict.fromkeys(reached + kinds if kinds != ["read"] else reached or kinds)]
        if path.count(",") > _ALTERNATIVES_MAX or path.count("{") > 2 or ".." in braces[1]:
            return ["unknown_value"]
        # Tools such as `rg` expand braces even in quotes.
        paths = (path[: braces.start()] + choice + path[braces.end() :] for choice in braces[1].split(","))
        return [*dict.fromkeys(kind for choice in paths for kind in self.classify(access, choice, place, search))]

    def _classify_reach(self, access: Access, path: str, place: Place, search: Search) -> list[str]:
        """Return the effects on a run folder or a process, which the path need not name."""
        folders, changes = self.list_run_folders(place), access.startswith(("write", "delete"))
        if any(folder.may_contain(path) for folder in folders):
            return ["secrets", "gate_settings"] if changes else ["secrets"]
        if access.endswith("_tree") and any(folder.may_be_below(path) for folder in folders):
            return ["gate_settings"]
        if (access.startswith("write") or (access == "search" and search.is_recursive)) and may_be_parent(
            path.rpartition("/")[2]
        ):
            return ["unknown_value"]
        # A tool of the project that is given a folder may serve it, or print what is in it.
        is_tree = access == "search" or (access == "run" and not place.contains(path))
        is_reached = is_tree and self.holds_keys(path, place, search)
        return ["secrets"] if is_reached or may_reach_process(fold_path(path), is_tree=False) else []

    def _classify_one(self, access: Access, path: str, place: Place) -> list[str]:
        if path in _STREAMS:
            return [] if access in ("read", "search", "write", "write_tree") else ["unknown_value"]
        if path.startswith(_NETWORK_DEVICES):
            return ["send"]
        if _is_unclear(path):
            return ["unknown_value"]
        folded, name = fold_path(path), _fold_name(path, place)
        kinds = ["secrets"] if self._is_secret(access, name, folded) else []
        if access in ("read", "search"):
            return kinds or ["read"]
        if access == "run":
            return [*kinds, "run_code" if self.is_own(path, place) else "run_outside"]
        if access.startswith("write") and "/-" in (name if place.contains(path) else _CLAUDE_FOLDER.sub("", folded)):
            kinds.append("option_name")
        if self._gate_settings.covers(folded):
            kinds.append("gate_settings")
        deletes = access.startswith("delete")
        if not place.contains(path) and self._is_scratch(folded, place, deletes=deletes):
            # A temporary folder can be above the workspace, or be copied into it.
            return (
                [*kinds, "clean_up"] if deletes else [*kinds, *self._find_guard(access, name, is_root=False), "write"]
            )
        kinds += self._find_guard(access, name, is_root=path == place.workspace)
        if not place.contains(path):
            return [*kinds, "delete_outside" if deletes else "write_outside"]
        is_lost = self._data.match(name) or (deletes and (access == "delete_tree" or "*" in name or "?" in name))
        if is_lost and not self._rebuilt.match(name):
            return [*kinds, "delete"]
        return [*kinds, "clean_up" if deletes else "write"]

    def _is_misleading(self, path: str, place: Place) -> bool:
        """Return whether `xargs` or `$(...)` would later turn a new path into other paths or into options.

        For example, `find . -name '*.py' | xargs grep -r x` searches the parent folder if a file is named `a .. b.py`.
        """
        folded = _fold_name(path, place)
        if '"' in folded or "\\" in folded or folded.count("'") > 1:  # `xargs` removes quotes
            return True
        run_names = {name for folder in self.list_run_folders(place) for name in fold_path(folder.path).split("/")}
        for name in folded.split("/"):
            words = name.split()
            if name != name.strip():  # the slash before or after it would end or start a path
                return True
            if len(words) > 1 and any(
                _MISLEADING_WORD.fullmatch(word) or word in run_names or self._secret.match(word) for word in words
            ):
                return True
        return False

    def is_disposable(self, path: str, place: Place) -> bool:
        """Return whether a path in normal form may be deleted with all below it, as a matter of routine."""
        return self.classify("delete_tree", path, place) == ["clean_up"]

    def _is_secret(self, access: Access, name: str, folded: str) -> bool:
        if self._secret.may_match(name) or self._secret.covers(folded):
            return not self._not_secret.match(name.rpartition("/")[2]) or self._own_secret.match(name)
        if access != "search" and ANY_DEPTH not in folded:
            return False
        fixed = _WILDCARD.split(folded)[0]
        root = folded if fixed == folded else fixed.rpartition("/")[0] or "/"
        return any(is_under(pattern, root) for pattern in self._secret.anchored)

    def _find_guard(self, access: Access, name: str, *, is_root: bool) -> list[str]:
        """Return the effect of changing a file that guards something, or a folder of such files."""
        name = _PACKED_ENDING.sub("", name)
        if self._gate_settings.may_match(name) or self._gate_settings.is_parent(name):
            return ["gate_settings"]
        searches_root = name.startswith(f"./{ANY_DEPTH}") and access.startswith("write")
        finds_hidden = searches_root and any(fnmatchcase(n, name.rpartition("/")[2]) for n in _NAMES_IN_HIDDEN_FOLDERS)
        is_protected = self._protected.may_match(name) or self._protected.is_parent(name)
        last_name = name.rpartition("/")[2]
        if access.startswith("write") and fnmatchcase(_GIT_MARKER, last_name) and last_name.strip("*"):
            return ["protected"]
        return ["protected"] if is_protected or finds_hidden or (is_root and access == "write_tree") else []

    def _is_scratch(self, folded: str, place: Place, *, deletes: bool) -> bool:
        """Return whether a path is in a temporary folder. A deletion may cover neither all of it nor the workspace."""
        fixed, workspace = _WILDCARD.split(folded)[0], fold_path(place.workspace or "")
        if not deletes:
            return self._scratch.match(folded)
        has_workspace = is_under(workspace, folded) if fixed == folded else f"{workspace}/".startswith(fixed)
        return self._scratch.match(fixed.rstrip("/").rpartition("/")[0]) and not has_workspace


def _fold_name(path: str, place: Place) -> str:
    """Return a folded path, relative to the workspace if it is inside."""
    if place.contains(path) and place.workspace != place.home:
        # The folders above the workspace say nothing about a file in it: a worktree may be under `.claude`.
        return fold_path("." + path[len(place.workspace or "") :])
    return fold_path(path)


def _is_unclear(path: str) -> bool:
    """Return whether a wildcard in the middle of a path can stand for `..`, or the path is too complex to tell."""
    if path.count("/") > NAMES_MAX:
        return True
    if not _WILDCARD.search(path):
        return False
    names = path.split("/")
    return any(len(_WILDCARD.findall(name)) > _WILDCARDS_MAX for name in names) or any(map(may_be_parent, names[:-1]))


def may_be_instructions(path: str) -> bool:
    """Return whether the last name of a path has wildcards that can expand to an agent's instruction file."""
    name = fold_path(path).rpartition("/")[2]
    is_pattern = _WILDCARD.search(name) is not None and not _is_unclear(path)
    return is_pattern and any(fnmatchcase(file, name) for file in _INSTRUCTION_FILES)


def may_be_in_git_folder(path: str) -> bool:
    """Return whether a path in normal form can be a `.git` folder or its `HEAD`, of which a copy makes a repository."""
    if _is_unclear(path):
        return True
    *folders, last_name = fold_path(path).split("/")
    if ANY_DEPTH in (*folders, last_name):  # `find` also walks through hidden folders
        return fnmatchcase(_GIT_FOLDER, last_name) or fnmatchcase(_GIT_MARKER, last_name) or _GIT_FOLDER in folders
    return any(name.startswith((".", "[")) and fnmatchcase(_GIT_FOLDER, name) for name in (*folders, last_name))


def may_be_parent(name: str) -> bool:
    """Return whether some shells expand a name such as `.*` to `..`."""
    if not name.startswith(".") or not _WILDCARD.search(name):
        return False
    return fnmatchcase("..", name) or re.search(r"\[[\^:=.]", name) is not None  # fnmatch lacks these brackets
