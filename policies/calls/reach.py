"""Decide whether a path leads to the gate's keys or tokens without naming them: through a parent or a wildcard. Pure.

Keys are in the run folder, and tokens in the environment of processes, which Linux shows in `/proc`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import product, starmap
from typing import Final, NamedTuple

from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN
from sluicegate.policies.parsing.normal_forms import HOME, fold_path, fold_text, normalize_path

ANY_DEPTH: Final = "**"
"""As a name in a path: any number of folders, as `find` walks them."""
ANY_VISIBLE_DEPTH: Final = "***"
"""The same without hidden folders, for the files that git lists."""
GLOBS_MAX: Final = 16
"""A search with more globs counts as one that reads everything."""
PATTERN_CHARS_MAX: Final = 255
"""A longer pattern counts as one that fits every name."""
PARENTS_MAX: Final = 32
"""A path with more `..` counts as unknown."""
CACHED_MAX: Final = 32
"""For how many policies and agent APIs the run folders are kept."""

_WILDCARD: Final = re.compile(rf"[*?\[{SAFE_WORD}]")
_BRACKETS: Final = re.compile(r"\[.*\]")
_SOURCE_ENDING: Final = (
    "(?:py[ic]?|[cm]?[jt]sx?|go|rs|java|kts?|scala|rb|php|[cho]|cc|[ch]pp|cs|swift|class|vue|svelte|s?css|html|mdx?|"
    "rst|sh|tf|proto|toml|ya?ml|orig|rej)"
)
_SOURCE_NAME: Final = re.compile(
    rf"(?!#)[^,\s{UNKNOWN}]*\.(?:{_SOURCE_ENDING}|\{{{_SOURCE_ENDING}(?:,{_SOURCE_ENDING})*\}})"
    r"|(?i:__pycache__|node_modules|\.DS_Store|Makefile|Dockerfile|package\.json|go\.mod)"
)
"""Names that no secret in a run folder has. JSON, logs and databases are not among them. Ripgrep drops a glob with a
leading `#` as a comment."""
_SECRET_ENTRIES: Final = ("logins.json", "audit-token", "keystore.db", "keys", "kafka", "web", "api", "run")
"""The files and folders directly in a run folder that can hold a secret."""
_PROCESS: Final = re.compile(r"\d+|self|thread-self")
_PROCESS_SECRETS: Final = ("environ", "mem", "task", "root", "cwd", "fd", "map_files")
"""What a process keeps in its memory, and its links to other folders and to its open files."""
_GREPS: Final = ("grep", "egrep", "fgrep", "zgrep")
_FOLDERS_OF_LINKS: Final = ("proc", "dev", "sys")


class Search(NamedTuple):
    """Which files below a folder a program reads. By default it reads all of them."""

    is_recursive: bool = True
    skips_hidden: bool = False
    skips_ignored: bool = False
    """It obeys `.rgignore`. Each run folder has one that names all its files."""
    globs: Sequence[str] = ()
    """It reads only files that fit one of these. In ripgrep they override what is skipped."""
    excluded_folders: Sequence[str] = ()


READS_ALL: Final = Search()


def describe_search(program: str, options: Sequence[tuple[str, str]]) -> Search:
    """Return what a program with these options and their values reads below a folder."""

    def list_values(*names: str) -> list[str]:
        return [value for name, value in options if name in names]

    if program == "rg":
        unrestricted = len(list_values("-u"))
        return Search(
            skips_hidden=unrestricted < 2 and not list_values("-.", "--hidden"),
            skips_ignored=not unrestricted and not list_values("--no-ignore"),
            globs=[glob for glob in list_values("-g", "--glob", "--iglob") if not glob.startswith("!")],
        )
    if program in _GREPS:
        # After an `--exclude`, grep also reads the files that fit no `--include`. Its globs apply to names only.
        includes = [] if list_values("--exclude") else list_values("--include")
        return Search(
            globs=includes if all(map(_is_source, includes)) else (),
            excluded_folders=list_values("--exclude-dir"),
        )
    return READS_ALL


def reads_input(program: str, options: Sequence[tuple[str, str]]) -> bool:
    """Return whether a search without a path reads its standard input, and not the working folder."""
    return program in _GREPS and not any(name in ("-r", "-R", "--recursive") for name, _ in options)


def describe_search_tool(glob: str) -> Search:
    """Return what Claude Code's `Grep` reads. It runs `rg --hidden`, and splits its `glob` at blanks and commas."""
    globs = [part for word in glob.split() for part in ([word] if "{" in word and "}" in word else word.split(","))]
    return Search(skips_ignored=True, globs=[part for part in globs if part and not part.startswith("!")])


def resolve_path(text: str, cwd: str | None, home: str) -> str | None:
    """Return a path in normal form; None if it is unclear, also because a `..` leaves a folder that is not known.

    `/proc/net/../environ` is `/proc/self/environ`, since `/proc/net` is a link.
    """
    path = normalize_path(text, cwd, home)
    if path is None or ".." not in text:
        return path
    if text.count("../") > PARENTS_MAX:
        return None
    names: list[str] = []
    for name in (text if text[0] == "/" else home + text[1:] if text[0] == HOME else f"{cwd}/{text}").split("/"):
        if name == "..":
            is_link = len(names) > 1 and any(_may_be(fold_text(names[0]), top) for top in _FOLDERS_OF_LINKS)
            if is_link or ANY_DEPTH in names:
                return None
            del names[-1:]
        elif name not in ("", "."):
            names.append(name)
    return path


def may_reach_process(path: str, *, is_tree: bool) -> bool:
    """Return whether a folded path can be a process's environment or a link of it; with ``is_tree``, or contain one."""
    if not path.startswith("/"):
        return False
    top, *names = path[1:].split("/")
    if is_tree and len(names) == 1 and _may_be(top, "dev") and _may_be(names[0], "fd"):
        return True  # a link to `/proc/self/fd`
    if not _may_be(top, "proc") or (names and not _PROCESS.fullmatch(names[0]) and not _WILDCARD.search(names[0])):
        return False
    if any(ANY_DEPTH in name for name in names[:2]):
        return True
    return is_tree if len(names) < 2 else any(_may_be(names[1], secret) for secret in _PROCESS_SECRETS)


class RunFolder:
    """One run folder, by its path in normal form."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._spellings = [_split(spelling) for spelling in {fold_text(path), fold_path(path)}]

    def may_contain(self, path: str) -> bool:
        """Return whether a path in normal form can be this folder, or a file in it that matters."""
        return any(depth == len(names) for depth, names in self._iter_depths(path))

    def may_be_below(self, path: str) -> bool:
        """Return whether a path in normal form can be a folder above this one."""
        return any(depth < len(names) for depth, names in self._iter_depths(path))

    def list_parents(self) -> list[str]:
        """Return the folders above this one, without `/`."""
        return [self.path[:at] for at, char in enumerate(self.path) if char == "/" and at]

    def is_skipped_by(self, search: Search) -> bool:
        """Return whether a search that starts above this folder reads none of its secrets."""
        name = self.path.rpartition("/")[2]
        if name in search.excluded_folders:
            return True
        if len(search.globs) > GLOBS_MAX:
            return False
        # An unusual glob could mean anything to the program.
        globs = ["*" if {*"{\\", UNKNOWN} & {*glob} else glob for glob in search.globs if not _is_source(glob)]
        last_names = (fold_text(glob).rstrip("/").rpartition("/")[2] for glob in globs)
        # A line such as `!*/` in an ignore file of the workspace makes ripgrep enter a hidden folder.
        entries = (fold_text(name), *_SECRET_ENTRIES * search.skips_ignored)
        if search.skips_hidden and name[0] == "." and not any(starmap(_may_fit, product(last_names, entries))):
            return True
        return not globs if search.globs else search.skips_ignored

    def _iter_depths(self, path: str) -> Iterator[tuple[int, Sequence[str]]]:
        """Yield how many names of this folder a path can have matched at its end, with these names."""
        for spelling in {fold_text(path), fold_path(path)}:
            for names in self._spellings:
                yield from ((depth, names) for depth in _match_names(_split(spelling), names))


@lru_cache(maxsize=CACHED_MAX)
def find_run_folders(
    named: tuple[str, ...], gate_settings: tuple[str, ...], reported: tuple[str, ...]
) -> Sequence[RunFolder]:
    """Return the run folders that a policy has ``named``, and those that are ``reported`` with a call.

    A draft of 0.3.0 names none. It lists its own folder under ``gate_settings``, and `.sluicegate` is usually
    beside that.
    """
    assumed = [f"{path}/../.sluicegate" for path in gate_settings if path.startswith(("/", HOME))]
    paths = [*(named or assumed), *reported]
    return [RunFolder(path) for path in dict.fromkeys(map(normalize_path, paths)) if path and path != "/"]


def _split(path: str) -> list[str]:
    return [name for name in path.split("/") if name]


def _is_source(glob: str) -> bool:
    return len(glob) <= PATTERN_CHARS_MAX and _SOURCE_NAME.fullmatch(glob) is not None


def _may_fit(pattern: str, name: str) -> bool:
    """Return whether a name fits a pattern. Programs read brackets in different ways, so they count as any text."""
    return len(pattern) > PATTERN_CHARS_MAX or fnmatchcase(name, _BRACKETS.sub("*", pattern).replace(SAFE_WORD, "*"))


def _may_be(pattern: str, name: str, *, finds_hidden: bool = False) -> bool:
    """Return whether a pattern can expand to a name. The wildcards of a shell do not match a leading dot."""
    if pattern == name or not _WILDCARD.search(pattern):
        return pattern == name
    return name == HOME or (_may_fit(pattern, name) and (finds_hidden or name[0] != "." or pattern[0] in ".["))


def _match_names(patterns: Sequence[str], names: Sequence[str]) -> set[int]:
    """Return how many of a folder's names a path can have matched at its end. All of them means that it is inside."""
    depths, is_walking = {0}, False
    for index, pattern in enumerate(patterns, 1):
        if not depths:
            break
        if pattern in (ANY_DEPTH, ANY_VISIBLE_DEPTH):
            hidden = (at for at in range(max(depths), len(names)) if names[at][0] == "." and pattern != ANY_DEPTH)
            depths = {*range(min(depths), next(hidden, len(names)) + 1)}
        else:
            is_harmless = index == len(patterns) and _is_source(pattern) and _WILDCARD.search("/".join(patterns))
            inside = {len(names)} & depths if not is_harmless else set()
            fitting = (at for at in depths if at < len(names) and _may_be(pattern, names[at], finds_hidden=is_walking))
            depths = inside | {at + 1 for at in fitting}
        is_walking = pattern == ANY_DEPTH
    return depths
