"""Decide whether a path leads to the gate's keys or tokens without naming them, through a parent or a wildcard. Pure.

An agent that could read the keys in the run folder could approve its own calls. Tokens are also in the environment of
processes, which Linux shows in `/proc`. Checking names is not enough, because neither `cat .s*/k*/*` nor `grep -r x .`
names the run folder:

    >>> folder = RunFolder("/home/dev/shop/.sluicegate")
    >>> folder.may_contain("/home/dev/shop/.s*/k*/*")
    True
    >>> folder.may_be_below("/home/dev/shop")
    True

Whether a search from above finds the keys depends on the program. `grep -r` reads every file, while `rg` skips hidden
and ignored files:

    >>> folder.is_skipped_by(describe_search("grep", [("-r", "")]))
    False
    >>> folder.is_skipped_by(describe_search("rg", []))
    True

A path *in normal form* is absolute and has no `.` or `..`. A *folded* path is also in lower case; see `fold_path`. A
*name* is one component of a path.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final, NamedTuple

from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN
from sluicegate.policies.parsing.normal_forms import HOME, fold_path, fold_text, normalize_path
from sluicegate.policies.parsing.work import spend

ANY_DEPTH: Final = "**"
"""As a name in a path: any number of folders, as `find` walks them."""
ANY_VISIBLE_DEPTH: Final = "***"
"""Like `ANY_DEPTH`, but without hidden folders. It describes the files that git lists."""
GLOBS_MAX: Final = 16
"""A search with more globs counts as one that reads everything."""
PATTERN_CHARS_MAX: Final = 255
"""A longer pattern counts as one that fits every name."""
PARENTS_MAX: Final = 32
"""A path with more `..` counts as unknown."""
CACHED_MAX: Final = 32
"""How many combinations of a policy and an agent API have their run folders cached."""

_WILDCARD: Final = re.compile(rf"[*?\[{SAFE_WORD}]")
"""Matches `*`, `?`, `[`, and the placeholder for an unknown number or hash."""
_BRACKETS: Final = re.compile(r"\[.*\]")
"""Matches from the first `[` to the last `]`, such as `[a-z]`."""
_SOURCE_ENDING: Final = (
    "(?:py[ic]?|[cm]?[jt]sx?|go|rs|java|kts?|scala|rb|php|[cho]|cc|[ch]pp|cs|swift|class|vue|svelte|s?css|html|mdx?|"
    "rst|sh|tf|proto|toml|ya?ml|orig|rej)"
)
_SOURCE_NAME: Final = re.compile(
    rf"(?!#)[^,\s{UNKNOWN}]*\.(?:{_SOURCE_ENDING}|\{{{_SOURCE_ENDING}(?:,{_SOURCE_ENDING})*\}})"
    r"|(?i:__pycache__|node_modules|\.DS_Store|Makefile|Dockerfile|package\.json|go\.mod)"
)
"""Matches names and globs that cannot select a secret in a run folder: `*.py`, `*.{ts,tsx}`, `Makefile`.

JSON files, logs and databases can hold secrets, so they are not listed. A glob with a leading `#` does not match,
because ripgrep drops it as a comment and then searches everything.
"""
_SECRET_ENTRIES: Final = ("logins.json", "audit-token", "keystore.db", "keys", "kafka", "web", "api", "run")
"""The files and folders directly in a run folder that can hold a secret."""
_POLICY_SUFFIXES: Final = (".yaml", ".yml", ".json")
_PROCESS: Final = re.compile(r"\d+|self|thread-self")
"""Matches the name of a process's folder in `/proc`, such as `4711` or `self`."""
_PROCESS_SECRETS: Final = ("environ", "mem", "task", "root", "cwd", "fd", "map_files")
"""The entries of `/proc/PID` that show the memory of a process, or that link to its folders and open files."""
_GREPS: Final = ("grep", "egrep", "fgrep", "zgrep")
_FOLDERS_OF_LINKS: Final = ("proc", "dev", "sys")
"""Top-level folders that are full of symbolic links, so the text of a path does not tell where `..` leads."""


class Search(NamedTuple):
    """Which files below a folder a program reads. By default it reads all of them."""

    is_recursive: bool = True
    skips_hidden: bool = False
    skips_ignored: bool = False
    """Whether the program obeys `.rgignore`. Each run folder has such a file, which excludes everything in the folder.
    """
    globs: Sequence[str] = ()
    """If there are any, the program reads only files that match one. In ripgrep, a glob overrides what is skipped."""
    excluded_folders: Sequence[str] = ()


READS_ALL: Final = Search()


def describe_search(program: str, options: Sequence[tuple[str, str]]) -> Search:
    """Return which files below a folder a program reads. ``options`` are pairs of a name and a value."""

    def list_values(*names: str) -> list[str]:
        return [value for name, value in options if name in names]

    if program == "rg":
        # `rg -u` also reads ignored files, and `rg -uu` hidden files as well.
        unrestricted = len(list_values("-u"))
        return Search(
            skips_hidden=unrestricted < 2 and not list_values("-.", "--hidden"),
            skips_ignored=not unrestricted and not list_values("--no-ignore"),
            globs=[glob for glob in list_values("-g", "--glob", "--iglob") if not glob.startswith("!")],
        )
    if program in _GREPS:
        # After an `--exclude`, grep also reads files that match no `--include`. Its globs apply to the names of files
        # only, so `--include='*.py'` keeps it away from the keys, but `--include='*.json'` does not.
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
    """Return which files Claude Code's `Grep` tool reads, given its argument `glob`.

    The tool runs `rg --hidden`. It splits the argument at spaces and commas, but not at the commas of `*.{ts,tsx}`.
    """
    parts = []
    for word in glob.split():
        if "{" in word and "}" in word:
            parts.append(word)
        else:
            parts += word.split(",")
    # A glob such as `!*.md` only excludes files.
    return Search(skips_ignored=True, globs=[part for part in parts if part and not part.startswith("!")])


def resolve_path(text: str, cwd: str | None, home: str) -> str | None:
    """Return a path in normal form, or None if it is unclear where the path leads.

    That includes a `..` after a folder whose parent is unknown. For example, `/proc/net/../environ` is really
    `/proc/self/environ`, because `/proc/net` is a link.
    """
    path = normalize_path(text, cwd, home)
    if path is None or ".." not in text:
        return path
    if text.count("../") > PARENTS_MAX:
        return None
    if text[0] == "/":
        absolute = text
    elif text[0] == HOME:
        absolute = home + text[1:]
    else:
        absolute = f"{cwd}/{text}"

    names: list[str] = []
    for name in absolute.split("/"):
        if name == "..":
            may_leave_link = len(names) > 1 and any(_may_be(fold_text(names[0]), top) for top in _FOLDERS_OF_LINKS)
            # `src/**/..` is `src` or its parent, since `**` can stand for no folder at all.
            if may_leave_link or ANY_DEPTH in names:
                return None
            del names[-1:]
        elif name not in ("", "."):
            names.append(name)
    return path


def may_reach_process(path: str, *, is_tree: bool) -> bool:
    """Return whether a folded path can lead to the environment, the memory or the open files of a process.

    With ``is_tree``, everything below the path counts too, as in `grep -r TOKEN /proc`.
    """
    if not path.startswith("/"):
        return False
    top, *names = path[1:].split("/")
    # `/dev/fd` is a link to `/proc/self/fd`.
    if is_tree and len(names) == 1 and _may_be(top, "dev") and _may_be(names[0], "fd"):
        return True
    if not _may_be(top, "proc"):
        return False
    # `/proc/cpuinfo` belongs to no process.
    if names and not _PROCESS.fullmatch(names[0]) and not _WILDCARD.search(names[0]):
        return False
    if any(ANY_DEPTH in name for name in names[:2]):
        return True
    if len(names) < 2:  # `/proc` or `/proc/4711`
        return is_tree
    return any(_may_be(names[1], secret) for secret in _PROCESS_SECRETS)


def may_select_policy_file(path: str, folder: str) -> bool:
    """Return whether a path with wildcards can be a YAML or JSON file in a folder. Both must be folded.

    >>> may_select_policy_file("/shop/**/*.yaml", "/shop/policies")
    True
    >>> may_select_policy_file("/shop/**/*.py", "/shop/policies")
    False
    """
    if not _WILDCARD.search(path):
        return False
    *parents, last_name = _split(path)
    ending = re.split(r"[*?\]]", last_name.replace(SAFE_WORD, "*"))[-1]
    if not any(suffix.endswith(ending) or ending.endswith(suffix) for suffix in _POLICY_SUFFIXES):
        return False
    names = _split(folder)
    return len(names) in _match_names([*parents, last_name] if last_name == ANY_DEPTH else parents, names)


def may_be_under(path: str, folder: str) -> bool:
    """Return whether a path can be a file or folder, or lie below it. Both must be folded."""
    names = _split(folder)
    return len(names) in _match_names(_split(path), names)


def may_lead_to(path: str, folder: str) -> bool:
    """Return whether a path can be a folder or one of its parents. Both must be folded."""
    patterns, names = _split(path), _split(folder)
    if ANY_DEPTH not in path:
        return len(patterns) <= len(names) and bool(_match_names(patterns, names))
    # `find . -name infra` gives `./**/infra`. Only its last name can tell a parent from a file inside the folder.
    depths = _match_names(patterns[:-1], names) - {len(names)}
    return any(_may_be(patterns[-1], names[depth], finds_hidden=True) for depth in depths)


class RunFolder:
    """One run folder, by its path in normal form."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._spellings = [_split(spelling) for spelling in _list_spellings(path)]

    def may_contain(self, path: str) -> bool:
        """Return whether a path in normal form can be this folder, or a file in it that may hold a secret."""
        return any(depth == len(names) for depth, names in self._iter_depths(path))

    def may_be_below(self, path: str) -> bool:
        """Return whether this folder can lie below a path in normal form."""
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
        risky_globs = [glob for glob in search.globs if not _is_source(glob)]
        if search.skips_hidden and name.startswith("."):
            # A glob that matches the folder's name makes ripgrep enter it: `rg x -g '.s*'`.
            entrances = [fold_text(name)]
            if search.skips_ignored:
                # So does a line such as `!*/` in an ignore file of the workspace. A glob that matches an entry of the
                # folder then overrides the folder's own `.rgignore`.
                entrances += _SECRET_ENTRIES
            last_names = [_get_last_name(glob) for glob in risky_globs]
            if not any(_may_fit(last_name, entrance) for last_name in last_names for entrance in entrances):
                return True
        if search.globs:
            return not risky_globs
        return search.skips_ignored

    def _iter_depths(self, path: str) -> Iterator[tuple[int, Sequence[str]]]:
        """Yield the depths from `_match_names` for all spellings of a path and this folder, with the folder's names."""
        for spelling in _list_spellings(path):
            for names in self._spellings:
                yield from ((depth, names) for depth in _match_names(_split(spelling), names))


@lru_cache(maxsize=CACHED_MAX)
def find_run_folders(
    named: tuple[str, ...], gate_settings: tuple[str, ...], reported: tuple[str, ...]
) -> Sequence[RunFolder]:
    """Return the run folders that a policy has ``named``, and those that the agent API has ``reported`` with a call.

    A policy that release 0.3.0 drafted names no run folder. It lists its own folder under ``gate_settings``, so we
    assume a `.sluicegate` beside that folder, where the run folder usually is.
    """
    assumed = [f"{path}/../.sluicegate" for path in gate_settings if path.startswith(("/", HOME))]
    paths = [*(named or assumed), *reported]
    return [RunFolder(path) for path in dict.fromkeys(map(normalize_path, paths)) if path and path != "/"]


def _list_spellings(path: str) -> list[str]:
    """Return the folded forms of a path. Their order is fixed, so that every process counts the same work."""
    return sorted({fold_text(path), fold_path(path)})


def _split(path: str) -> list[str]:
    spend(2 + len(path) // 50)
    return [name for name in path.split("/") if name]


def _get_last_name(glob: str) -> str:
    """Return the folded last name of a glob. With braces, an escape or an unknown part, it could match anything."""
    if any(sign in glob for sign in ("{", "\\", UNKNOWN)):
        return "*"
    return fold_text(glob).rstrip("/").rpartition("/")[2]


def _is_source(glob: str) -> bool:
    """Return whether a glob can only select source code and similar files, as `*.py` does."""
    return len(glob) <= PATTERN_CHARS_MAX and _SOURCE_NAME.fullmatch(glob) is not None


def _may_fit(pattern: str, name: str) -> bool:
    """Return whether a name fits a pattern. Programs read brackets in different ways, so they count as any text."""
    spend(5 + (len(pattern) + len(name)) // 10)
    return len(pattern) > PATTERN_CHARS_MAX or fnmatchcase(name, _BRACKETS.sub("*", pattern).replace(SAFE_WORD, "*"))


def _may_be(pattern: str, name: str, *, finds_hidden: bool = False) -> bool:
    """Return whether a shell can expand a pattern to a name.

    A shell's `*` does not match a leading dot. With ``finds_hidden`` it does, as in `find -name '*'`.
    """
    if pattern == name:
        return True
    if not _WILDCARD.search(pattern):
        return False
    if name == HOME:  # it stands for the name of any user
        return True
    if not _may_fit(pattern, name):
        return False
    return finds_hidden or not name.startswith(".") or pattern.startswith((".", "["))


def _match_names(patterns: Sequence[str], names: Sequence[str]) -> set[int]:
    """Walk along a path (``patterns``), and return the depths in a folder's path (``names``) at which it can end.

    A depth of `len(names)` means that the path can be the folder or lie inside it. A smaller depth means that the path
    can be a parent of the folder. An empty set means that the path leads elsewhere.

        >>> _match_names(["srv", "*"], ["srv", "shop", "gate"])
        {2}
    """
    inside = len(names)
    depths = {0}
    follows_any_depth = False
    for index, pattern in enumerate(patterns):
        if not depths:
            break
        spend(1 + len(depths))
        if pattern == ANY_DEPTH:
            depths = set(range(min(depths), inside + 1))
        elif pattern == ANY_VISIBLE_DEPTH:
            first_hidden = next((depth for depth in range(max(depths), inside) if names[depth][0] == "."), inside)
            depths = set(range(min(depths), first_hidden + 1))
        else:
            next_depths = set()
            for depth in depths - {inside}:
                if _may_be(pattern, names[depth], finds_hidden=follows_any_depth):
                    next_depths.add(depth + 1)
            # A path that is inside stays inside. The exception is a pattern such as `**/*.py`, which selects no secret.
            is_last = index == len(patterns) - 1
            selects_only_source = is_last and _is_source(pattern) and _WILDCARD.search("/".join(patterns))
            if inside in depths and not selects_only_source:
                next_depths.add(inside)
            depths = next_depths
        follows_any_depth = pattern == ANY_DEPTH
    return depths
