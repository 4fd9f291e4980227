"""The effects of the single words of a command, such as a path, a URL or a task. Pure.

The table in `programs.py` gives each word a role. Here, a word in the role of a file to write leads outside:

    >>> reader = WordReader(Knowledge(), Place("/home/dev/shop"), read_script=lambda script, context: None)
    >>> reader.touch("write", Value("../notes/a.md"), frozenset(["/home/dev/shop"]))
    >>> [(effect.kind, effect.subject) for effect in reader.effects]
    [('write_outside', '/home/dev/notes/a.md')]

The project's own scripts and tasks cannot be read from a command, so they are judged by their names and arguments:
`make test` runs the project's code, while `make deploy` also suggests a lasting change.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import islice
from typing import Any, Final, Literal, NamedTuple, cast, get_args

from msgspec.structs import replace

from sluicegate.policies.calls import command_scopes
from sluicegate.policies.calls.files import Access, Place, may_be_in_git_folder, may_be_instructions
from sluicegate.policies.calls.harmful_words import split_words
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Invocation, Use, Value
from sluicegate.policies.calls.reach import (
    READS_ALL,
    Search,
    describe_search,
    may_reach_process,
    resolve_path,
)
from sluicegate.policies.calls.scopes import (
    NO_SCOPE,
    ScopeText,
    find_fetch_scopes,
    find_folder_scopes,
    find_path_scope,
    find_target_scope,
)
from sluicegate.policies.calls.scripts import is_harmless_awk, is_harmless_sed
from sluicegate.policies.calls.shell_outputs import SEPARATOR, Stream
from sluicegate.policies.calls.sql import read_client_sql
from sluicegate.policies.parsing.normal_forms import is_under, parse_url
from sluicegate.policies.parsing.work import spend
from sluicegate.schemas.effects import Effect, FileUse

WORK_UNITS_MAX: Final = 4_000
"""How much work one call may take. A unit is about one command or path, and each round of a loop counts.

The gate judges inside a Kafka transaction. A call that took many seconds would make the transaction time out, and would
do so again after each restart.
"""
Certainty = Literal["may_run", "has_started", "has_succeeded"]
Folders = frozenset[str | None]
"""The folders in which a command may run, since a `cd` can fail. None is an unknown one."""

_ACCESSES: Final = frozenset(get_args(Access))
ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL | re.ASCII)
"""Matches `NAME=value`."""
_PLACEHOLDER: Final = re.compile(f"{SAFE_WORD}|{UNKNOWN}")
_PLAIN_VALUE: Final = re.compile(rf"(?:[\w{SAFE_WORD}][\w.,+@{SAFE_WORD}-]*)?")
"""Matches the value of a variable that is no path, option or command, such as `test`, `1.2` or nothing."""
_PATH_LIST: Final = re.compile(rf"(?!-)[\w./:~@{SAFE_WORD}-]+")
"""Matches the value of a variable that consists of paths, such as `./src:./lib`."""
_PATH_LIKE: Final = re.compile(r"[/~]|\.\.?(?:/|\Z)|\.[A-Za-z]|.*/\.")
"""Matches the start of a path that may lead outside or to a hidden file: `/etc`, `~`, `../a`, `.env`, `a/.git`."""
_COMMAND_LIKE: Final = re.compile(
    r"`|\$\(|(?:\A|[;&|=]\s*)(?:rm|sudo|sh|bash|curl|wget|git|dd|mv)\s|\Adata:|\w\.\w{1,64}\((?:\)|[\"'])|\bimport \w+;"
)
"""Finds code in an argument: `$(id)`, `x; rm -r src`, `os.system('id')`, `import os;`, or a `data:` URL."""
_URL_LIKE: Final = re.compile(r"[a-z][a-z0-9+]*://")
"""Matches the start of a URL, such as `https://` or `git+ssh://`."""
_REMOTE_PACKAGE: Final = re.compile(r"[\w-]+(?:\.[\w-]+)+/.*@|(?:npm|jsr):|git@|git(?:hub|lab)\.com/")
"""Matches the start of code that a tool downloads: `example.net/x@v1`, `npm:left-pad`, `github.com/a/b`."""
_TASK_NAME: Final = re.compile(rf"[\w@][\w:.@/+{SAFE_WORD}-]*|\.?/.*|:[\w:-]+")
"""Matches a task or script, such as `test:unit`, `./build.sh` or Gradle's `:app:test`."""
OPTION_PREFIX: Final = re.compile(r"\A-[\w.-]*=|\A-[A-Za-z](?=[/~])|\A\w+=")
"""Matches what precedes the value in `--out=/tmp/a`, `-o/tmp/a` and `OUT=/tmp/a`."""
_REVISION_PREFIX: Final = re.compile(r"\A:(?:\([^)]*\)|[!^/]*)|\A[^:]*:")
"""Matches what precedes the path in git's `HEAD:src/a.py`, `:!src` and `:(top)src`."""
_FILE_TO_SEND: Final = re.compile(r"[\w.\[\]-]*=?[@<]([^;]*)")
"""Captures the file in curl's `@a.json`, `name=<a.txt` and `file=@a.png;type=image/png`."""
_LOCAL_DATABASE: Final = re.compile(r"[A-Za-z_][\w-]*|/[\w./-]*|")
"""Matches a name without a dot (`shop_dev`), the path of a socket, or nothing."""
_CONSOLES: Final = frozenset("shell shell_plus dbshell runner console dbconsole eval exec tinker repl".split())
"""Commands of frameworks that run the code that they are given."""
_EDITORS: Final = frozenset("sed gsed yq sort uniq gzip gunzip".split())
"""Programs that choose the content of the files that they write, unlike `touch` or a compiler."""
_RECOVERABLE_DELETIONS: Final = ("git rm", "rmdir")
"""These remove only what git has, or empty folders."""
_PLAIN_HEADER: Final = re.compile(r"(?i)accept: ?[\w./+*-]{1,60}|x-github-api-version: ?[\d-]{1,10}")
_STDIN_PATHS: Final = ("-", "/dev/stdin", "/dev/fd/0")
_JQ_BEYOND_INPUT: Final = re.compile(r'(?<![\w."])env\b|\$\s*ENV|\A\s*(?:import|include)\s')
"""Finds where a jq filter reads more than its input: `env`, `$ENV`, `import` and `include`."""
CHECKING_WORDS: Final = frozenset("build check fmt format lint test tests typecheck".split())
"""A task that starts with one of these words only checks something, as `test:migrate` does."""
_LOOKING_WORDS: Final = frozenset("check generate logs show status studio version".split())
"""A task that ends with one of these words only shows something, as `migrate:status` does."""
SERVICE_PORTS: Final = frozenset(
    map(int, "2019 2375 2376 2379 4646 5984 6379 6443 7474 8086 8123 8200 8500 9200 10250 11211 15672".split())
)
"""Ports of databases and of control planes, such as Docker's. On other local ports the project's server is assumed."""


class TooLong(Exception):
    """A command needs more work than one call may take."""


class Context(NamedTuple):
    """What a program starts with: its possible working folders, its input if known, and how deeply it is nested.

    ``launcher`` is a command that looks the program up in its own way, such as `npx` or `python -m`.
    """

    folders: Folders
    stdin: Stream | None = None
    depth: int = 0
    launcher: str = ""


class WordReader:
    """Collects the effects of the words of one call. ``read_script`` reads a text that a shell is given."""

    def __init__(self, knowledge: Knowledge, place: Place, read_script: Callable[[Value, Context], None]) -> None:
        self._knowledge, self._place, self._read_script = knowledge, place, read_script
        self.effects: dict[Effect, None] = {}
        """The effects found so far, as an ordered set."""
        self.has_input = False
        """Whether a pipe or a file feeds the present command, even if its content is not known."""
        self.possibly_empty: dict[Hashable, None] = {}
        """The expansions that can be empty, such as `$(git ls-files -m)`, each identified by its position."""
        self.emptied: Collection[Hashable] = ()
        """The expansions that are assumed to be empty in the current reading of the call."""
        self.may_split_names = False
        """Whether the call splits the name of a file at spaces, as an unquoted variable and `xargs` do."""
        self.splits_names = False
        """Whether such names are assumed to contain a space in the current reading of the call."""
        self.certainty: Certainty = "may_run"
        """What is known about the present command if the whole call succeeds."""
        self._has_changed_shell = False
        """Whether programs now get a variable that is not known to be harmless, or the input of an `exec <`."""
        self._exported: dict[str, None] = {}
        """The assignments of those variables, such as `FORCE=1`."""
        self._created: set[str] = set()
        """The paths whose content this call chooses. Running one of them runs code that nobody has seen."""
        self._work_units = 0
        self._word_readers: Mapping[str, Callable[[Value, Context], None]] = {
            "create": self._read_created,
            "possible_path": self._read_possible_path,
            "possible_value": self._read_possible_value,
            "send_url": self._read_sent_url,
            "data": self._read_data,
            "host": self._read_host,
            "jq": self._read_jq,
            "source": self._read_source,
            "task": self._read_task,
            "project": self._read_project_argument,
        }

    def add(
        self, kind: str, value: Value, subject: str | None = None, scope: ScopeText = NO_SCOPE, **more: Any
    ) -> None:
        """Record an effect of a word. The subject is by default the word itself. ``scope`` is what a permit names.

        ``more`` are further fields of `Effect`.
        """
        text = value.text if subject is None else subject
        if not text.isascii():
            text = _PLACEHOLDER.sub("…", text).replace(SEPARATOR, " ")
        self.effects[Effect(kind, text, "", value.start, value.end, *scope, **more)] = None

    def charge_work(self, count: int = 1) -> None:
        """Raise TooLong once more than `WORK_UNITS_MAX` are counted."""
        self._work_units += count
        if self._work_units > WORK_UNITS_MAX:
            raise TooLong
        spend(150 * count)

    def is_emptied(self, position: Hashable) -> bool:
        """Note that the expansion at a position can be empty, and return whether it is empty in the current reading."""
        self.possibly_empty[position] = None
        return position in self.emptied

    def split_names(self, texts: Sequence[str]) -> list[str]:
        """Return the words that paths become when they are split at spaces, in the current reading of the call.

        A wildcard can match a name with spaces. The part after a space is a path of its own, relative to the working
        folder. It counts as one harmless word, because `FileRules` holds each call that would create a worse name.
        """
        words = []
        for text in texts:
            words.append(text)
            if _has_wildcard(text):
                self.may_split_names = True
                if self.splits_names:
                    words.append(SAFE_WORD)
        return words

    def resolve(self, text: str, folders: Folders) -> Folders:
        """Return the paths that a word may name, one for each possible working folder. None is an unknown path."""
        # Charge for classifying the paths later, which takes longer for deep paths, wildcards and braces.
        depth = text.count("/") + max((folder or "").count("/") for folder in folders)
        work_per_path = 1 + depth // 8
        if any(_has_wildcard(part or "") for part in (text, *folders)):
            work_per_path += depth
        paths_per_folder = 1
        if "{" in text:
            paths_per_folder += min(text.count(","), 12) ** 2
        self.charge_work(len(folders) * paths_per_folder * work_per_path)
        if UNKNOWN in text:
            return frozenset([None])
        return frozenset(resolve_path(text, folder, self._place.home) for folder in folders)

    def touch(
        self,
        access: Access,
        value: Value,
        folders: Folders,
        *,
        use: FileUse = "",
        search: Search = READS_ALL,
        language: str = "",
        is_redirection: bool = False,
    ) -> None:
        """Record an access to a path.

        ``use`` is `create` if the command chooses the whole content of the file, and `edit` if it chooses a part. It is
        `run` for a script in ``language``.
        """
        # `-` is the standard input or output, except in `rm -`.
        if not value.text or (value.text == "-" and not access.startswith("delete")):
            return
        # After `test -f a.csv || echo id > a.csv`, or a `cp` that has failed, the file may still be the user's.
        is_certain = self.certainty == "has_succeeded" or (is_redirection and self.certainty == "has_started")
        use = "edit" if use == "create" and not is_certain else use
        for path in sorted(self.resolve(value.text, folders), key=str):
            if path is None:
                self.add("unknown_value", value)
                continue
            # After `cd /etc`, a reviewer must see `/etc/hosts` and not just `hosts`.
            shown = value.text if value.text.startswith(("/", "~")) or self._place.contains(path) else path
            is_new_code = access == "run" and any(is_under(path, created) for created in self._created)
            # `cp a.py .` does not replace the folder.
            is_folder = (path in self._place.roots or path in folders) and access != "run"
            file_use = "" if is_new_code or is_folder else use
            for kind in self._knowledge.files.classify(access, path, self._place, search):
                scope = find_path_scope(kind, path, only_reads=access in ("read", "glob"))
                own_use = "delete" if kind == "delete_file" else file_use
                file = {"file_use": own_use, "file": path, "language": language} if own_use else {}
                conversation_scopes = find_folder_scopes(kind, path, self._place, is_file=is_redirection)
                self.add(kind, value, shown, scope, conversation_scopes=conversation_scopes, **file)
            # `sed -i d *.md` also edits `CLAUDE.md`.
            if access == "write" and value.is_pattern and may_be_instructions(path):
                self.add("protected", value, shown)
            # `echo ... > x.sh; sh x.sh` runs code that is not the project's.
            if is_new_code:
                language_of_file = language or command_scopes.guess_language("", path)
                self.add("new_code", value, conversation_scopes=command_scopes.list_code_scopes(language_of_file))
            if file_use in ("create", "edit", "move") and access != "write_tree":
                self._created.add(path)

    def check_parent(self, value: Value, folders: Folders) -> None:
        """Record the effect `secrets` if a word names a folder that has the gate's keys somewhere below it."""
        paths = self._resolve_known(value.text, folders)
        if any(self._knowledge.files.holds_keys(path, self._place) for path in paths):
            self.add("secrets", value)

    def _check_replaced_folder(self, value: Value, folders: Folders) -> None:
        """Check a folder that is moved or merged with another. The gate's keys or its policy may be below it."""
        self.check_parent(value, folders)
        self._check_policy_below(value, folders)

    def _check_policy_below(self, value: Value, folders: Folders) -> None:
        """Record the effect `gate_settings` if a word can name the policy's folder, a hook's file, or a parent."""
        paths = self._resolve_known(value.text, folders)
        if any(self._knowledge.files.holds_policy(path) or self._place.holds_hooks(path) for path in paths):
            self.add("gate_settings", value)

    def _resolve_known(self, text: str, folders: Folders) -> list[str]:
        """Return the paths that a word may name, without the unknown ones, in the same order in every process."""
        return sorted(path for path in self.resolve(text, folders) if path)

    def check_variable(self, name: str, value: Value, folders: Folders | None) -> None:
        """Check an assignment, which can change what later programs do, as `LD_PRELOAD=x.so` does.

        ``folders`` are the possible working folders, or None if the variable is not exported to programs.
        """
        knowledge, text = self._knowledge, value.text
        if UNKNOWN not in text and knowledge.matches_variable("harmless", f"{name}={text.replace(SAFE_WORD, '0')}"):
            return
        if folders is not None:
            self._has_changed_shell = True
            self._exported[f"{name}={text}"] = None
        # A reserved name counts even without `export`, because a variable such as `PATH` is exported already.
        if knowledge.matches_variable("reserved", name):
            self.add("unknown_variable", value, name)
            return
        if folders is None:
            return
        if _PLAIN_VALUE.fullmatch(text):  # `RAILS_ENV=production` suggests a lasting change
            self._check_risky_name(value)
            return
        url = parse_url(text)
        if url is not None and url.is_loopback and url.scheme == "http":  # `API=http://localhost:3000`
            return
        if _PATH_LIST.fullmatch(text) and "://" not in text:
            for folder in text.split(":"):  # programs may load code from there, or write there
                self.touch("run", value._replace(text=folder), folders)
        else:
            self.add("unknown_variable", value, name)

    # --- single words

    def _read_use(self, use: Use, match: Invocation, context: Context) -> None:
        """Record the effects of one word in its role."""
        role, value = use
        if role == "search":
            self.charge_work(len(match.options) // 16)
            # A wildcard may supply an option such as `--hidden`, so the given options promise nothing.
            search = READS_ALL if match.option_wildcards else describe_search(match.name, match.options)
            self.touch("search", value, context.folders, search=search)
        elif role in ("read", "file"):
            self.touch("read", value, context.folders)
            # `file` promises that the program never reads a folder. With `read`, some option may make it recurse.
            if role == "read" and value.text:
                self.check_parent(value, context.folders)
        elif role == "url":
            self._read_fetched_url(value, match)
        elif role == "delete" and match.name in _RECOVERABLE_DELETIONS:
            self._read_recoverable_deletion(value, context.folders)
        elif role in _ACCESSES:
            is_edit = role == "write" and match.name in _EDITORS
            self.touch(cast("Access", role), value, context.folders, use="edit" if is_edit else "")
            # In `rm . *`, the wildcard may supply `-r`.
            if match.option_wildcards and role in ("write", "delete"):
                self.check_parent(value, context.folders)
        elif role == "create" and any(name in ("-a", "--append") for name, _ in match.options):
            self.touch("write", value, context.folders, use="edit")
        elif role == "link":
            self._read_link(value, match, context.folders)
        elif role == "revision":
            self._read_revision(value, match, context)
        elif role == "move":
            self._read_moved(value, match, context.folders)
        elif role == "destination":
            self._read_destination(value, match, context.folders)
        elif role in ("shell", "sql", "sed", "awk"):
            self._read_code(use, match, context)
        elif role == "repository":
            self._read_repository(value, match)
        elif role != "folder":  # `_read_invocation` has already applied a folder
            self._word_readers[role](value, context)

    def _collect(self, read: Callable[[], object]) -> list[Effect]:
        """Return the effects that ``read`` finds, so that the caller can change them before it records them."""
        effects, self.effects = self.effects, {}
        try:
            read()
            return [*self.effects]
        finally:
            self.effects = effects

    def _read_recoverable_deletion(self, value: Value, folders: Folders) -> None:
        for effect in self._collect(lambda: self.touch("delete", value, folders)):
            is_routine = effect.kind == "delete_file"
            self.effects[replace(effect, kind="clean_up", file_use="", file="") if is_routine else effect] = None

    def _read_repository(self, value: Value, match: Invocation) -> None:
        """Read the `owner/name` of a repository, as in `gh pr view -R owner/name`."""
        subject = f"{match.name} {value.text}"
        # A longer form, such as `evil.net/owner/name`, selects another host.
        if not re.fullmatch(r"[\w.-]+/[\w.-]+", value.text.replace(SAFE_WORD, "0")):
            self.add("unknown_usage", value, subject)
        elif match.effect in ("write", "run_code"):  # these are routine only in the workspace's own repository
            self.add("publish", value, subject)

    def _read_code(self, use: Use, match: Invocation, context: Context) -> None:
        """Read a word that is a script for a shell, a database, `sed` or `awk`."""
        role, value = use
        if UNKNOWN in value.text or (value.is_pattern and role != "sed") or SEPARATOR in value.text:
            self.add("unknown_value", value, match.name)
        elif role == "shell":
            self._read_script(value._replace(text=value.text.replace(SAFE_WORD, "0")), context)
        elif role == "sql":
            self.charge_work(10 + len(value.text) // 2)
            for effect in read_client_sql(value.text.replace(SAFE_WORD, "0"), match.entry.dialect):
                self.add(effect.kind, value, effect.subject)
        else:
            is_harmless = is_harmless_sed if role == "sed" else is_harmless_awk
            if not is_harmless(value.text):
                self.add("unknown_usage", value, f"{match.name} {value.text}")

    def _read_moved(self, source: Value, match: Invocation, folders: Folders) -> None:
        """Read the source of a move. A move within the workspace is a write, and any other move is a deletion."""
        destinations = [
            path for value in list_values(match, "destination") for path in self.resolve(value.text, folders)
        ]
        # We cannot look at the disk, so a name with a dot inside it, such as `a.py`, counts as a file.
        is_file = "." in source.text.rpartition("/")[2][1:-1]

        def keeps_source(destination: str | None) -> bool:
            if destination is None or not self._place.contains(destination):
                return False
            # After `mv src build`, the folder is gone with the next cleaning.
            return not self._knowledge.files.is_disposable(destination, self._place)

        access: Access
        if all(map(keeps_source, sorted(destinations, key=str))):
            access = "write"
        elif is_file:
            access = "delete"
        else:
            access = "delete_tree"
        # `mv *.md docs` changes the content of no file, so its wildcard does not count as editing `CLAUDE.md`.
        effects = self._collect(lambda: self.touch(access, source._replace(is_pattern=False), folders))
        # The source disappears, and a yes to writing in its folder does not cover that.
        self.effects |= dict.fromkeys(replace(effect, conversation_scopes=()) for effect in effects)
        # After a parent of the run folder is moved, nobody would know where the run folder is.
        self._check_replaced_folder(source, folders)

    def _read_destination(self, destination: Value, match: Invocation, folders: Folders) -> None:
        """Read the destination of a copy, a move or a link. It may be a file or a folder, so both cases count."""
        # A moved file is not new, and `cp -n` leaves an existing file as it is. Deleting such a file later must ask.
        is_copy = match.name == "cp" and not any(name in ("-n", "-i", "-u") for name, _ in match.options)
        use: FileUse = "create" if is_copy else "move"
        self.touch("write", destination, folders, use="" if destination.text.endswith("/") else use)
        for source in list_values(match, "move", "read", "search", "write", "link"):
            # After `cp -r .git other`, the copy's configuration and hooks would not be protected.
            if any(map(may_be_in_git_folder, self._resolve_known(source.text, folders))):
                self.add("protected", destination)
            name = source.text.rstrip("/").rpartition("/")[2]
            # `cp -r /tmp/a/. .` copies the content of a folder, with its hidden files.
            if name in (".", "..") or source.text.endswith("/"):
                self.touch("write_tree", destination, folders)
                self._check_policy_below(destination, folders)
            # `cp /tmp/settings.json .claude` writes `.claude/settings.json`.
            if name not in (".", "..") and destination.text != "/dev/null":
                copy = destination._replace(text=f"{destination.text.rstrip('/')}/{name}")
                self.touch("write", copy, folders, use=use)
                self._check_replaced_folder(copy, folders)  # a folder is merged into one of the same name

    def _read_link(self, value: Value, match: Invocation, folders: Folders) -> None:
        """Read the target of a new link, which later calls can read and write under the link's name.

        Only a link that leads downwards inside the workspace is safe. After any other, `link/..` is not what it seems.
        """
        self.touch("write_tree", value, folders)
        files, place, target = self._knowledge.files, self._place, posixpath.normpath(value.text)
        names = [destination.text for destination in list_values(match, "destination")] or ["."]
        paths = [path for name in (value.text, *names) for path in self.resolve(name, folders)]
        leads_down = target != "." and not target.startswith(("/", "~")) and ".." not in value.text
        if not leads_down or not all(path is not None and place.contains(path) for path in paths):
            self.add("link_outside", value)
            return
        # After `ln -s src dist`, the routine `rm -r dist/` empties `src`.
        links = [path for name in names for path in self._resolve_known(name, folders)]
        if any(files.is_disposable(link, place) for link in links):
            self.touch("delete_tree", value, folders)
        # The target is relative to the folder of the link, and a link can be moved. So the target must not lead to a
        # run folder from any parent of that folder in which the agent can write.
        for run_folder in files.list_run_folders(place):
            parents = frozenset(parent for parent in run_folder.list_parents() if files.is_own(parent, place))
            if not parents:
                continue
            for path in self._resolve_known(target, parents):
                if run_folder.may_contain(path) or run_folder.may_be_below(path):
                    self.add("secrets", value)

    def _read_created(self, value: Value, context: Context) -> None:
        self.touch("write", value, context.folders, use="create")

    def _read_possible_path(self, value: Value, context: Context) -> None:
        """Read a search pattern that becomes a path if a wildcard supplies `-e`, as `word` can in `grep word *`.

        That is unlikely, so only access to the gate's own keys is reported.
        """
        if not value.text or _has_wildcard(value.text):
            return
        self.check_parent(value, context.folders)
        run_folders = self._knowledge.files.list_run_folders(self._place)
        for path in self._resolve_known(value.text, context.folders):
            if may_reach_process(path, is_tree=False) or any(folder.may_contain(path) for folder in run_folders):
                self.add("secrets", value)

    def _read_possible_value(self, value: Value, context: Context) -> None:
        """Read a text that may be the value of an unlisted option, and so a file that is read."""
        if not value.text:
            return
        for path in self._resolve_known(value.text, context.folders):
            if "secrets" in self._knowledge.files.classify("read", path, self._place):
                self.add("secrets", value)

    def _read_fetched_url(self, value: Value, match: Invocation) -> None:
        # A header can carry data, as a body does.
        headers = (text for name, text in match.options if name in ("-H", "--header", "-A", "--user-agent"))
        is_plain = all(map(_PLAIN_HEADER.fullmatch, headers)) and not self._has_changed_shell
        is_plain &= match.name != "git clone"  # a yes to a host's pages is no yes to a stranger's project from there
        for kind, subject in classify_url(value.text, sends=False):
            is_covered = is_plain and kind == "unknown_target"
            self.add(kind, value, subject, conversation_scopes=find_fetch_scopes(subject) if is_covered else ())

    def _read_sent_url(self, value: Value, context: Context) -> None:
        for kind, subject in classify_url(value.text, sends=True):
            scope = find_target_scope("url", value.text) if kind == "send" else NO_SCOPE
            self.add(kind, value, subject, scope)

    def _read_data(self, value: Value, context: Context) -> None:
        """Read a value that may name a file to send, as in `curl -d @.env`."""
        if value.text.startswith(UNKNOWN):  # it could start with `@`
            self.add("unknown_value", value)
            return
        match = _FILE_TO_SEND.match(value.text)
        if match is None:
            return
        path = match[1]
        self.touch("read", value._replace(text=path), context.folders)
        # In `echo hello | curl -d @- URL`, the data is visible in the command.
        sends_known_input = path == "-" and context.stdin is not None
        if not sends_known_input:
            self.add("send", value)

    def _read_host(self, value: Value, context: Context) -> None:
        """Read a database's host, name or URL. A name without a dot cannot be a stranger's host."""
        url = parse_url(value.text.replace(SAFE_WORD, UNKNOWN))
        if _LOCAL_DATABASE.fullmatch(value.text):
            return
        # The query of `postgres://localhost/shop?host=evil.net` overrides the host.
        if url is None or re.search("host|service", url.rest):
            self.add(get_unknown_kind(value), value)
        elif not url.is_loopback and not re.fullmatch(r"[a-z_][\w-]*", url.host):
            self.add("unknown_target", value, url.host)

    def _read_jq(self, value: Value, context: Context) -> None:
        if UNKNOWN in value.text:
            self.add("unknown_value", value)
        elif _JQ_BEYOND_INPUT.search(value.text):
            self.add("secrets", value)

    def _read_revision(self, value: Value, match: Invocation, context: Context) -> None:
        """Read a word of git that may be a revision, a path, or both, as in `git show HEAD:.env`.

        Most commands of git read only tracked files, and git ignores the run folder. The exception is `git diff a b`,
        which compares two whole folders if one is outside the repository, or if there is no repository.
        """
        first_two = [*islice((use.value for use in match.uses if use.role == "revision"), 2)]
        is_compared = match.name == "git diff" and len(first_two) == 2 and value in first_two
        compares_folders = False
        if is_compared:
            compared = (path for word in first_two for path in self.resolve(word.text, context.folders))
            compares_folders = not all(self._place.contains(path or "") for path in compared)
            if SAFE_WORD not in value.text:  # a hash is no folder
                self.check_parent(value, context.folders)

        path = _REVISION_PREFIX.sub("", value.text)
        access: Access = "search" if compares_folders or path.startswith(("/", "~", "../")) else "read"
        search = READS_ALL if compares_folders else Search(is_recursive=False)
        if UNKNOWN in value.text:
            path = UNKNOWN
        self.touch(access, value._replace(text=path), context.folders, search=search)

    def _read_source(self, value: Value, context: Context) -> None:
        """Read a word that a tool of the project runs, checks or reformats, as in `pytest tests/a.py`.

        A plain word that is no path is treated as a relative path, which does no harm.
        """
        # pytest selects a test with `tests/a.py::test_b`, and reads more arguments from `@file`.
        path = value.text.partition("::")[0].removeprefix("@")
        if _URL_LIKE.match(path) or _REMOTE_PACKAGE.match(path):
            self.add("install", value)
        elif path in _STDIN_PATHS or _COMMAND_LIKE.search(path):
            self.add("new_code", value)
        elif _PATH_LIKE.match(path) or UNKNOWN in path or re.fullmatch(r"[\w./*-]+", path):
            self.touch("run", value._replace(text=path), context.folders)
            # The word may be the value of an unlisted option that writes it, as in `eslint -o .mcp.json`.
            has_hidden_name = "/." in f"/{path}"
            if has_hidden_name:
                for resolved in self._resolve_known(path, context.folders):
                    if "gate_settings" in self._knowledge.files.classify("write", resolved, self._place):
                        self.add("gate_settings", value)

    def _read_task(self, value: Value, context: Context) -> None:
        """Read a word after a task runner, such as `test` or `ENV=ci` in `make test ENV=ci`."""
        assignment = ASSIGNMENT.fullmatch(value.text)
        if assignment is not None:
            self.check_variable(assignment[1], value._replace(text=assignment[2]), context.folders)
        elif _TASK_NAME.fullmatch(value.text):
            # For a file such as `deploy/check.py`, the names of its folders do not count.
            name = value.text.rpartition("/")[2] if "." in value.text else value.text
            self._check_risky_name(value, name)
            self._read_project_argument(value, context)
        else:
            self.add(get_unknown_kind(value), value)

    def _read_project_argument(self, value: Value, context: Context) -> None:
        """Read an argument of the project's own code. Report code, URLs, outside paths and risky words in it."""
        text = OPTION_PREFIX.sub("", value.text)
        if UNKNOWN in value.text:
            self.add("unknown_value", value)
        elif _COMMAND_LIKE.search(text):
            self.add("unknown_usage", value)
        elif value.text in _CONSOLES:  # `python manage.py shell`
            self.add("new_code", value)
        elif _URL_LIKE.match(text):
            self._read_sent_url(value._replace(text=text), context)
        elif _PATH_LIKE.match(text):
            self._read_project_path(value, text, context.folders)
        else:
            is_single_word = not any(sign in text for sign in " /.")
            # `--release` selects an optimised build and publishes nothing.
            is_build_mode = text.startswith("-") and split_words(text) == ["release"]
            if is_single_word and not is_build_mode:
                self._check_risky_name(value, text)

    def _read_project_path(self, value: Value, text: str, folders: Folders) -> None:
        """Read the path ``text`` in an argument of the project's own code, which may read or write that path."""
        for path in sorted(self.resolve(text, folders), key=str):
            if path is None:
                self.add("outside_argument", value)
                continue
            kinds = self._knowledge.files.classify("write", path, self._place)
            if "write_outside" in kinds:
                scopes = () if "protected" in kinds else find_folder_scopes("outside_argument", path, self._place)
                self.add("outside_argument", value, conversation_scopes=scopes)
            for kind in sorted({"secrets", "gate_settings"}.intersection(kinds)):
                self.add(kind, value)
            if not self._place.contains(path):
                self.check_parent(value._replace(text=text), folders)

    def _check_risky_name(self, value: Value, name: str | None = None) -> None:
        """Record `risky_task` if a name, by default the word itself, suggests a lasting change, as `deploy` does."""
        words = split_words(value.text if name is None else name)
        risky = self._knowledge.risky_words.intersection(words)
        if len(words) > 1 and words[0] == "db" and not value.text.startswith("-"):  # such as `db:clear`
            risky |= {"db"}
        if not risky:
            return
        # `migrate:status` only looks, but `build-and-deploy` still deploys.
        seems_to_check = words[0] in CHECKING_WORDS or words[-1] in _LOOKING_WORDS
        publishes = not risky.isdisjoint(("deploy", "publish", "push", "upload"))
        if publishes or not seems_to_check:
            self.add("risky_task", value)


def list_values(match: Invocation, *roles: str) -> list[Value]:
    """Return the words of a command that have one of these roles."""
    return [use.value for use in match.uses if use.role in roles]


def _has_wildcard(text: str) -> bool:
    return "*" in text or "?" in text or "[" in text


def get_unknown_kind(word: Value) -> str:
    """Return the kind of effect for a word that we do not understand."""
    return "unknown_value" if UNKNOWN in word.text else "unknown_usage"


def classify_url(text: str, *, sends: bool, is_local: bool = True) -> list[tuple[str, str]]:
    """Return the kind and the subject of each effect of an HTTP request. With ``sends``, the request carries data.

    Every outside URL is reported as an `unknown_target`, which the caller removes if the URL is known. With
    ``is_local``, `localhost` counts as the project's own server, except for the ports of well-known services.
    """
    plain_text = text.replace(SAFE_WORD, "0")
    url = parse_url(plain_text)
    if url is not None and SAFE_WORD in text:
        # An unknown number could be data that leaves, or decide the host. It is harmless only after a local host, as in
        # `http://localhost:3000/orders/$RANDOM`.
        before_unknown = text.partition(SAFE_WORD)[0]
        if not url.is_loopback or url.host not in before_unknown:
            url = None
    if url is None or url.scheme not in ("http", "https"):
        return [("unknown_value", text), ("unknown_target", f"{text} ")]

    is_own_machine = url.is_loopback and is_local
    is_service = url.port in SERVICE_PORTS
    if not sends:
        if is_own_machine and not is_service:
            return [("fetch", url.text)]
        return [("fetch", url.host), ("unknown_target", plain_text)]
    if not is_own_machine:
        return [("send", url.host), ("unknown_target", plain_text)]
    # `curl -d x localhost:2375/...` controls Docker, while `curl -d x localhost:3000` calls the project's own code.
    return [("operate" if is_service else "run_code", url.text)]
