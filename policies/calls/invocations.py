"""The effects of one program with its expanded words: the table says what role each word has. Pure."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import islice, takewhile
from typing import Final, NamedTuple, cast, get_args

from sluicegate.policies.calls.files import Access, Place, may_be_in_git_folder, may_be_instructions
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.programs import REF_NAME, SAFE_WORD, UNKNOWN, Invocation, Mismatch, Use, Value
from sluicegate.policies.calls.reach import (
    READS_ALL,
    Search,
    describe_search,
    may_reach_process,
    reads_input,
    resolve_path,
)
from sluicegate.policies.calls.scopes import NO_SCOPE, ScopeText, find_path_scope, find_target_scope
from sluicegate.policies.calls.scripts import is_harmless_awk, is_harmless_sed, parse_find
from sluicegate.policies.calls.shell_outputs import SEPARATOR, Stream, list_paths, predict_output
from sluicegate.policies.calls.sql import read_client_sql
from sluicegate.policies.calls.targets import find_links
from sluicegate.policies.parsing.normal_forms import is_under, parse_url
from sluicegate.schemas.effects import Effect

WORK_UNITS_MAX: Final = 4_000
"""How much work one call may take; a unit is about one command or path. Loops count each round. The gate judges in a
transaction, so a call that took many seconds would stop it again after each restart."""
WRAPPERS_MAX: Final = 12
"""How deeply programs may start each other."""
Folders = frozenset[str | None]
"""The folders in which a command may run, since a `cd` can fail. None is an unknown one."""

_ACCESSES: Final = frozenset(get_args(Access))
_SYSTEM_FOLDER: Final = re.compile(r"(?:/usr(?:/local(?:/go)?)?|/opt/homebrew)?/s?bin")
_TOOL_FOLDER: Final = re.compile(r"(?:.*/)?(?:node_modules/\.bin|\.?v?env/bin|vendor/bin)")
_PYTHON: Final = re.compile(r"(python|pip)[23](?:\.[0-9]+)?")
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL | re.ASCII)
_PLACEHOLDER: Final = re.compile(f"{REF_NAME}|{SAFE_WORD}|{UNKNOWN}")
_REVISION_WITH_REF: Final = re.compile(rf"[\w{SAFE_WORD}][^:]*")
_PLAIN_VALUE: Final = re.compile(rf"(?:[\w{SAFE_WORD}][\w.,+@{SAFE_WORD}-]*)?")
_PLAIN_ARGUMENT: Final = re.compile(r"[\w./:=@,+~-]+")
_SUBCOMMAND: Final = re.compile(r"[A-Za-z][\w:-]*")
_DECISIVE_WORD: Final = re.compile(
    r"-[A-Za-z]?[fryRH][A-Za-z]?\Z|--.*(?:force|hard|overwrite|yes|all|recursive|admin|host|server|url|remote|exec)"
    r"|--(?:dry|no-?op|simulate|what-?if)|.*[@:]|\w+=|(?:.*=)?\d+(?:\.\d+){3}"
)
"""Options that commonly make a command do more, do it elsewhere, or only pretend; addresses; and assignments."""
_SUBCOMMAND_WORDS_MAX: Final = 2
_PATH_LIKE: Final = re.compile(r"[/~]|\.\.?(?:/|\Z)|\.[A-Za-z]|.*/\.")
_COMMAND_LIKE: Final = re.compile(
    r"`|\$\(|(?:\A|[;&|=]\s*)(?:rm|sudo|sh|bash|curl|wget|git|dd|mv)\s|\Adata:|\w\.\w{1,64}\((?:\)|[\"'])|\bimport \w+;"
)
_URL_LIKE: Final = re.compile(r"[a-z][a-z0-9+]*://")
_CONSOLES: Final = frozenset("shell shell_plus dbshell runner console dbconsole eval exec tinker repl".split())
"""Commands of frameworks that run the code that they are given."""
_IMAGE_BUILDS: Final = ("docker build", "docker buildx build", "podman build")
_STDIN_PATHS: Final = ("-", "/dev/stdin", "/dev/fd/0")
_JQ_BEYOND_INPUT: Final = re.compile(r'(?<![\w."])env\b|\$\s*ENV|\A\s*(?:import|include)\s')
_CHECKING_WORDS: Final = frozenset("build check fmt format lint test tests typecheck".split())
_LOOKING_WORDS: Final = frozenset("check generate logs show status studio version".split())
_SERVICE_PORTS: Final = frozenset(
    map(int, "2019 2375 2376 2379 4646 5984 6379 6443 7474 8086 8123 8200 8500 9200 10250 11211 15672".split())
)
"""Ports of databases and of control planes, such as Docker's. On other local ports the project's server is assumed."""


class TooLong(Exception):
    """A command needs more work than one call may take."""


class Context(NamedTuple):
    """What a program starts with."""

    folders: Folders
    stdin: Stream | None = None
    depth: int = 0


class InvocationReader:
    """Collects the effects of the programs of one call. ``read_script`` reads a text that a shell is given."""

    def __init__(self, knowledge: Knowledge, place: Place, read_script: Callable[[Value, Context], None]) -> None:
        self._knowledge, self._place, self._read_script = knowledge, place, read_script
        self.effects: dict[Effect, None] = {}
        self.has_input = False
        """Whether a pipe or a file feeds the present command, even if its content is not known."""
        self.uncertain: dict[Hashable, None] = {}
        """The outputs and variables that can also be empty, each by its place in the call."""
        self.emptied: Collection[Hashable] = ()
        """Those of them that are empty in the present reading of the call."""
        self._has_changed_shell = False
        """Whether programs now get a variable that is not known to be harmless, or the input of an `exec <`."""
        self._created: set[str] = set()
        self._work_units = 0
        self._word_readers: Mapping[str, Callable[[Value, Context], None]] = {
            "create": self._read_created,
            "possible_path": self._read_possible_path,
            "possible_value": self._read_possible_value,
            "url": self._read_fetched_url,
            "send_url": self._read_sent_url,
            "data": self._read_data,
            "host": self._read_host,
            "jq": self._read_jq,
            "source": self._read_source,
            "task": self._read_task,
            "project": self._read_project_argument,
        }
        self._rest_readers: Mapping[str, Callable[[Invocation, Context], Stream | None]] = {
            "command": self._read_command,
            "dev_tool": self._read_dev_tool,
            "env": self._read_env,
            "script": self._read_script_file,
            "xargs": self._read_xargs,
            "find": self._read_find,
        }

    def add(self, kind: str, value: Value, subject: str | None = None, scope: ScopeText = NO_SCOPE) -> None:
        """Record an effect of a word. The subject is by default the word itself. ``scope`` is what a permit names."""
        text = value.text if subject is None else subject
        text = text if text.isascii() else _PLACEHOLDER.sub("…", text).replace(SEPARATOR, " ")
        self.effects[Effect(kind, text, "", value.start, value.end, *scope)] = None

    def charge_work(self, count: int = 1) -> None:
        """Raise TooLong once more than `WORK_UNITS_MAX` are counted."""
        self._work_units += count
        if self._work_units > WORK_UNITS_MAX:
            raise TooLong

    def is_emptied(self, place: Hashable) -> bool:
        """Note that a text can also be empty, and return whether it is empty in the present reading."""
        self.uncertain[place] = None
        return place in self.emptied

    def resolve(self, text: str, folders: Folders) -> Folders:
        """Return the paths that a word may name."""
        depth = text.count("/") + max((folder or "").count("/") for folder in folders)
        has_wildcard = any({*"*?["} & {*(part or "")} for part in (text, *folders))
        choices = 1 + ("{" in text) * min(text.count(","), 12) ** 2
        self.charge_work(len(folders) * choices * (1 + depth * has_wildcard + depth // 8))
        if UNKNOWN in text or REF_NAME in text:
            return frozenset([None])
        return frozenset(resolve_path(text, folder, self._place.home) for folder in folders)

    def touch(
        self, access: Access, value: Value, folders: Folders, *, creates: bool = False, search: Search = READS_ALL
    ) -> None:
        """Record an access to a path. With ``creates``, the command chooses the file's content."""
        if not value.text or (value.text == "-" and not access.startswith("delete")):
            return
        for path in sorted(self.resolve(value.text, folders), key=str):
            if path is None:
                self.add("unknown_value", value)
                continue
            shown = value.text if value.text.startswith(("/", "~")) or self._place.contains(path) else path
            for kind in self._knowledge.files.classify(access, path, self._place, search):
                self.add(kind, value, shown, find_path_scope(kind, path, only_reads=access in ("read", "glob")))
            if access == "write" and value.is_pattern and may_be_instructions(path):
                self.add("protected", value, shown)
            if access == "run" and any(is_under(path, created) for created in self._created):
                self.add("new_code", value)
            if creates and path != self._place.workspace and path not in folders:
                self._created.add(path)

    def check_parent(self, value: Value, folders: Folders) -> None:
        """Record that a word gives access to the gate's keys, if it names a folder above them."""
        if any(
            path and self._knowledge.files.holds_keys(path, self._place) for path in self.resolve(value.text, folders)
        ):
            self.add("secrets", value)

    def check_variable(self, name: str, value: Value, folders: Folders | None) -> None:
        """Check an assignment. ``folders`` is None if programs do not get the variable."""
        knowledge, text = self._knowledge, value.text
        if UNKNOWN not in text and knowledge.matches_variable("harmless", f"{name}={text.replace(SAFE_WORD, '0')}"):
            return
        self._has_changed_shell |= folders is not None
        if knowledge.matches_variable("reserved", name):
            self.add("unknown_variable", value, name)
        elif folders is None:
            return
        elif _PLAIN_VALUE.fullmatch(text):
            self._check_name(value)
        elif (url := parse_url(text)) is not None and url.is_loopback and url.scheme == "http":
            return
        elif re.fullmatch(rf"(?!-)[\w./:~@{SAFE_WORD}-]+", text) and "://" not in text:
            for folder in text.split(":"):  # programs may load code from there, or write there
                self.touch("run", value._replace(text=folder), folders)
        else:
            self.add("unknown_variable", value, name)

    # --- programs

    def read(self, words: Sequence[Value], context: Context, *, registry: str | None = None) -> Stream | None:
        """Record the effects of a program, which may be fetched from ``registry``. Return its output if it is known."""
        self.charge_work(1 + len(words) // 2 + sum(len(word.text) for word in words) // 200)
        if context.depth > WRAPPERS_MAX:
            raise TooLong
        program = self._find_program(words, context)
        if program is None:
            return None
        whole = Value("", words[0].start, max(word.end for word in words))
        match = self._knowledge.programs.match(program, words[1:])
        if registry is not None and not (isinstance(match, Invocation) and match.entry.dev_tool == registry):
            self.add("install", program)
        if isinstance(match, Mismatch):
            is_unknown = match.kind == "unknown_program"
            scope = self._find_unknown_scope(match.name, [program, *words[1:]], context) if is_unknown else NO_SCOPE
            self.add(match.kind, match.value, match.name, scope)
            return None
        return self._read_invocation(match, [program, *words[1:]], whole, context._replace(depth=context.depth + 1))

    def _find_unknown_scope(self, name: str, words: Sequence[Value], context: Context) -> ScopeText:
        """Return what a permit names for a program that the table lacks, if it gets only plain words and no input.

        The words must pass as arguments of the project's own code, and no part of one may name a file that matters.
        """
        texts = [word.text for word in words]
        is_plain = texts[0] != "eval" and all(map(_PLAIN_ARGUMENT.fullmatch, texts))
        if not is_plain or not self._is_described_by_words(context):
            return NO_SCOPE
        trial = InvocationReader(self._knowledge, self._place, self._read_script)
        for word in words[1:]:
            trial._read_project_argument(word, context)
            for part in re.split("[,:=@+]", word.text):
                trial.touch("write", word._replace(text=re.sub(r"\A-+[\w-]*", "", part)), context.folders)
        if any(effect.kind not in ("run_code", "write") for effect in trial.effects):
            return NO_SCOPE
        leading = [*takewhile(_SUBCOMMAND.fullmatch, texts[1:])]
        known_count = len(name.split()) - 1
        count = max(known_count, _SUBCOMMAND_WORDS_MAX)
        # Without a subcommand its options decide what it does, and a wrapper may be given any program.
        rest = texts[1 + len(leading[:count]) :]
        is_open = any(text in self._knowledge.programs or _DECISIVE_WORD.match(text) for text in rest)
        if len(leading) < max(1, known_count) or is_open or any(find_links(" ".join(rest))):
            return "command", " ".join(texts)
        # Nobody knows what another option would do, so the permit names those that were approved.
        options = sorted({text.partition("=")[0] for text in rest if text.startswith(("-", "+"))})
        return "program", " ".join([texts[0], *leading[:count], *options])

    def _find_program(self, words: Sequence[Value], context: Context) -> Value | None:
        """Return the name to look up in the table. A file of the project is read here, and may need no lookup."""
        program = words[0]
        if (
            {UNKNOWN, SAFE_WORD} & {*program.text.rpartition("/")[2]}
            or UNKNOWN in program.text
            or (program.is_pattern and program.text not in ("[", "[["))
        ):
            self.add("unknown_value", program)
            return None
        folder, slash, name = program.text.rpartition("/")
        name = python[1] if (python := _PYTHON.fullmatch(name)) else name
        if not slash or _SYSTEM_FOLDER.fullmatch(folder):
            return program._replace(text=name)
        if name in self._knowledge.programs or _TOOL_FOLDER.fullmatch(folder):
            self.touch("run", program, context.folders)
            return program._replace(text=name)
        self._read_project_program(words, context)
        return None

    def _read_project_program(self, words: Sequence[Value], context: Context) -> None:
        self.touch("run", words[0], context.folders)
        self._check_name(words[0], words[0].text.rpartition("/")[2])
        for word in words[1:]:
            self._read_project_argument(word, context)

    def _read_invocation(
        self, match: Invocation, words: Sequence[Value], whole: Value, context: Context
    ) -> Stream | None:
        output = None
        for use in match.uses:
            if use.role == "folder":
                moved = self.resolve(use.value.text, context.folders)
                context = context._replace(folders=moved)
        if match.effect in ("write", "run_code"):
            self._touch_cwd("write" if match.effect == "write" else "run", whole, match.name, context.folders)
        elif match.effect != "none":
            scope = _find_command_scope(match, words) if self._is_described_by_words(context) else NO_SCOPE
            self.add(match.effect, whole, match.name, scope)
        if match.searches_cwd:
            role = "file" if reads_input(match.name, match.options) and not match.open_words else "search"
            self._read_use(Use(role, whole._replace(text=".")), match, context)
        for use in match.uses:
            if (read_rest := self._rest_readers.get(use.role)) is not None:
                output = read_rest(match, context)
            else:
                self._read_use(use, match, context)
        if any(use.role == "send_url" for use in match.uses):  # a permit for the URL does not cover a file
            for upload in (use.value for use in match.uses if use.role == "read"):
                self.add("send", upload)
        self._read_implied_paths(match, whole, context)
        self._read_stdin(match, whole, context)
        workspace = self._place.workspace if self._is_in_workspace(context) else None
        return output or predict_output(words, context.stdin, workspace)

    def _read_implied_paths(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read what the table cannot say: a build copies its folder, and `wget` names a file after its URL."""
        if match.name in _IMAGE_BUILDS:
            files = [value for name, value in match.options if name in ("-f", "--file")]
            sources = [use.value for use in match.uses if use.role == "source"]
            self.check_parent(sources[-1] if len(sources) > len(files) else whole._replace(text="."), context.folders)
        elif match.name == "wget" and not any(name in ("-O", "--spider") for name, _ in match.options):
            for url in (use.value for use in match.uses if use.role == "url"):
                name = url.text.partition("#")[0].partition("?")[0].rpartition("/")[2]
                name = re.sub("%([0-9A-Fa-f]{2})", lambda escape: chr(int(escape[1], 16)), name)
                self._read_created(url._replace(text=f"./{name}"), context)

    def _is_described_by_words(self, context: Context) -> bool:
        """Return whether a command runs in the workspace and gets nothing but its words."""
        return self._is_in_workspace(context) and not self.has_input and not self._has_changed_shell

    def _is_in_workspace(self, context: Context) -> bool:
        return all(folder is not None and self._place.contains(folder) for folder in context.folders)

    def _touch_cwd(self, access: Access, whole: Value, name: str, folders: Folders) -> None:
        for folder in sorted(self.resolve(".", folders), key=str):
            kinds = ["unknown_value"] if folder is None else self._knowledge.files.classify(access, folder, self._place)
            for kind in kinds:
                subject = name if folder is None or kind in ("write", "run_code") else folder
                self.add(kind, whole, subject, ("program", name) if kind == "run_code" else NO_SCOPE)

    def _read_stdin(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read the input of a shell or a database client that has no other commands."""
        role, stdin = match.entry.stdin, context.stdin
        has_script = any(use.role in ("shell", "sql") or (use.role == "script" and match.rest) for use in match.uses)
        if role == "none" and not self._is_described_by_words(context):
            self.add("unknown_usage", whole, match.name)
        if role is None or role == "none" or has_script or match.effect == "read":
            return
        # A command that reads some bytes of the script would change what the shell reads next.
        if (
            stdin is None
            or stdin.is_list
            or (role == "shell" and re.search(r"\b(?:read|head|od|xxd|hexdump)\b.*\n.", stdin.text))
        ):
            self.add("new_code", whole, match.name)
        else:
            self._read_use(Use(role, whole._replace(text=stdin.text)), match, context._replace(stdin=None))

    # --- single words

    def _read_use(self, use: Use, match: Invocation, context: Context) -> None:
        role, value = use
        if REF_NAME in value.text:
            # As a revision it is a name for git, unless other text turns it into a path: `.$(...)`, `HEAD:$(...)`.
            is_name = role == "revision" and _REVISION_WITH_REF.fullmatch(value.text) is not None
            use = Use(role, value._replace(text=value.text.replace(REF_NAME, SAFE_WORD if is_name else UNKNOWN)))
            value = use.value
        if role == "search":
            self.charge_work(len(match.options) // 16)
            search = READS_ALL if match.open_words else describe_search(match.name, match.options)
            self.touch("search", value, context.folders, search=search)
        elif role in ("read", "file"):
            self.touch("read", value, context.folders)
            if role == "read" and value.text:  # we do not rely on knowing the option that makes a program recurse
                self.check_parent(value, context.folders)
        elif role in _ACCESSES:
            self.touch(cast("Access", role), value, context.folders)
            if match.open_words and role in ("write", "delete"):
                self.check_parent(value, context.folders)
        elif role == "link":
            self._read_link(value, match, context.folders)
        elif role == "revision":
            self._read_revision(value, match, context)
        elif role in ("move", "destination"):
            self._read_transfer(use, match, context.folders)
        elif role in ("shell", "sql", "sed", "awk"):
            self._read_code(use, match, context)
        elif role == "repository":
            if not re.fullmatch(r"[\w.-]+/[\w.-]+", value.text.replace(SAFE_WORD, "0")):
                self.add("unknown_usage", value, f"{match.name} {value.text}")
            elif match.effect in ("write", "run_code"):  # these hold only for the workspace's own repository
                self.add("publish", value, f"{match.name} {value.text}")
        elif role != "folder":
            self._word_readers[role](value, context)

    def _read_code(self, use: Use, match: Invocation, context: Context) -> None:
        role, value = use
        if UNKNOWN in value.text or (value.is_pattern and role != "sed") or SEPARATOR in value.text:
            self.add("unknown_value", value, match.name)
        elif role == "shell":
            self._read_script(value._replace(text=value.text.replace(SAFE_WORD, "0")), context)
        elif role == "sql":
            self.charge_work(10 + len(value.text) // 2)
            for effect in read_client_sql(value.text.replace(SAFE_WORD, "0"), match.entry.dialect):
                self.add(effect.kind, value, effect.subject)
        elif not (is_harmless_sed if role == "sed" else is_harmless_awk)(value.text):
            self.add("unknown_usage", value, f"{match.name} {value.text}")

    def _read_transfer(self, use: Use, match: Invocation, folders: Folders) -> None:
        """Read a source that is moved, or the destination of a copy or a move."""
        role, value = use
        if role == "move":
            targets = [other.value.text for other in match.uses if other.role == "destination"]
            paths = [path for target in targets for path in self.resolve(target, folders)]
            is_file, files = "." in value.text.rpartition("/")[2][1:-1], self._knowledge.files
            # A folder that is moved into build output is gone with the next cleaning.
            stays = all(
                path is not None
                and self._place.contains(path)
                and (is_file or not files.is_disposable(path, self._place))
                for path in paths
            )
            moved = value._replace(is_pattern=False)  # a move changes the content of no file that it finds
            self.touch("write" if stays else "delete" if is_file else "delete_tree", moved, folders)
            self.check_parent(value, folders)  # afterwards nobody would know where the run folder is
            return
        self.touch("write", value, folders, creates=not value.text.endswith("/"))
        for source in (
            other.value.text for other in match.uses if other.role in ("move", "read", "search", "write", "link")
        ):
            name = source.rstrip("/").rpartition("/")[2]
            # Outside `.git`, the copy's configuration and hooks would not be protected.
            if any(path and may_be_in_git_folder(path) for path in self.resolve(source, folders)):
                self.add("protected", value)
            if name in (".", "..") or source.endswith("/"):  # the content of a folder, with its hidden files
                self.touch("write_tree", value, folders)
            if name not in (".", "..") and value.text != "/dev/null":
                copy = value._replace(text=f"{value.text.rstrip('/')}/{name}")
                self.touch("write", copy, folders, creates=True)
                self.check_parent(copy, folders)  # a folder is merged into one of the same name

    def _read_link(self, value: Value, match: Invocation, folders: Folders) -> None:
        """Read the target of a new link, which later calls can read and write under the link's name.

        Only a link that leads downwards inside the workspace is safe. After any other, `link/..` is not what it seems.
        """
        self.touch("write_tree", value, folders)
        files, place, target = self._knowledge.files, self._place, posixpath.normpath(value.text)
        names = [use.value.text for use in match.uses if use.role == "destination"] or ["."]
        paths = [path for name in (value.text, *names) for path in self.resolve(name, folders)]
        leads_down = target != "." and not target.startswith(("/", "~")) and ".." not in value.text
        if not leads_down or not all(path is not None and place.contains(path) for path in paths):
            self.add("link_outside", value)
            return
        # The target is relative to the folder of the link, and a link can be moved.
        for run_folder in files.list_run_folders(place):
            parents = frozenset(parent for parent in run_folder.list_parents() if files.is_own(parent, place))
            for path in filter(None, self.resolve(target, parents) if parents else ()):
                if run_folder.may_contain(path) or run_folder.may_be_below(path):
                    self.add("secrets", value)

    def _read_created(self, value: Value, context: Context) -> None:
        self.touch("write", value, context.folders, creates=True)

    def _read_possible_path(self, value: Value, context: Context) -> None:
        """Read a search pattern that an option could turn into a path. Only the gate's keys count: it is a guess."""
        if value.text and not {*"*?["} & {*value.text}:
            self.check_parent(value, context.folders)
            run_folders = self._knowledge.files.list_run_folders(self._place)
            for path in filter(None, self.resolve(value.text, context.folders)):
                if may_reach_process(path, is_tree=False) or any(folder.may_contain(path) for folder in run_folders):
                    self.add("secrets", value)

    def _read_possible_value(self, value: Value, context: Context) -> None:
        """Read a text that may be the value of an unlisted option, and so a file that is read."""
        for path in filter(None, self.resolve(value.text, context.folders) if value.text else ()):
            if "secrets" in self._knowledge.files.classify("read", path, self._place):
                self.add("secrets", value)

    def _read_fetched_url(self, value: Value, context: Context) -> None:
        for kind, subject in classify_url(value.text, sends=False):
            self.add(kind, value, subject)

    def _read_sent_url(self, value: Value, context: Context) -> None:
        for kind, subject in classify_url(value.text, sends=True):
            self.add(kind, value, subject, find_target_scope("url", value.text) if kind == "send" else NO_SCOPE)

    def _read_data(self, value: Value, context: Context) -> None:
        """Read a value that may name a file to send, as `@file` or `name=<file`."""
        if value.text.startswith(UNKNOWN):
            self.add("unknown_value", value)
        elif (file := re.match(r"[\w.\[\]-]*=?[@<]([^;]*)", value.text)) is not None:
            self.touch("read", value._replace(text=file[1]), context.folders)
            if file[1] != "-" or context.stdin is None:
                self.add("send", value)

    def _read_host(self, value: Value, context: Context) -> None:
        """Read a database's host, name or URL. A name without a dot cannot be a stranger's host."""
        url = parse_url(value.text.replace(SAFE_WORD, UNKNOWN))
        if re.fullmatch(r"[A-Za-z_][\w-]*|/[\w./-]*|", value.text):
            return
        if url is None or re.search("host|service", url.rest):
            self.add("unknown_value" if UNKNOWN in value.text else "unknown_usage", value)
        elif not url.is_loopback and not re.fullmatch(r"[a-z_][\w-]*", url.host):
            self.add("unknown_target", value, url.host)

    def _read_jq(self, value: Value, context: Context) -> None:
        if UNKNOWN in value.text:
            self.add("unknown_value", value)
        elif _JQ_BEYOND_INPUT.search(value.text):
            self.add("secrets", value)

    def _read_revision(self, value: Value, match: Invocation, context: Context) -> None:
        """Read a revision or a path of git, which may be `HEAD:path`."""
        path = re.sub(r"\A:(?:\([^)]*\)|[!^/]*)|\A[^:]*:", "", value.text)
        # `git diff` compares two whole folders if one of them is outside the repository. Other commands of git read
        # only tracked files, and git ignores the run folder.
        words = [*islice((use.value for use in match.uses if use.role == "revision"), 3)]
        is_pair = match.name == "git diff" and len(words) > 1 and value in words[:2]
        compares_folders = is_pair and not all(
            self._place.contains(one or "") for word in words[:2] for one in self.resolve(word.text, context.folders)
        )
        if is_pair and SAFE_WORD not in value.text:  # it also does so in a workspace that is no repository
            self.check_parent(value, context.folders)
        access: Access = "search" if compares_folders or path.startswith(("/", "~", "../")) else "read"
        search = READS_ALL if compares_folders else Search(is_recursive=False)
        text = UNKNOWN if UNKNOWN in value.text else path
        self.touch(access, value._replace(text=text), context.folders, search=search)

    def _read_source(self, value: Value, context: Context) -> None:
        """Read a path that a tool of the project runs, checks or reformats. Other words look like relative paths."""
        path = value.text.partition("::")[0].removeprefix("@")
        if _URL_LIKE.match(path) or re.match(r"[\w-]+(?:\.[\w-]+)+/.*@|(?:npm|jsr):|git@|git(?:hub|lab)\.com/", path):
            self.add("install", value)
        elif path in _STDIN_PATHS or _COMMAND_LIKE.search(path):
            self.add("new_code", value)
        elif _PATH_LIKE.match(path) or UNKNOWN in path or re.fullmatch(r"[\w./*-]+", path):
            self.touch("run", value._replace(text=path), context.folders)
            # It may be the value of an option that the table does not list, and be written.
            for resolved in filter(None, self.resolve(path, context.folders) if "/." in f"/{path}" else ()):
                if "gate_settings" in self._knowledge.files.classify("write", resolved, self._place):
                    self.add("gate_settings", value)

    def _read_task(self, value: Value, context: Context) -> None:
        if (assignment := _ASSIGNMENT.fullmatch(value.text)) is not None:
            self.check_variable(assignment[1], value._replace(text=assignment[2]), context.folders)
        elif re.fullmatch(rf"[\w@][\w:.@/+{SAFE_WORD}-]*|\.?/.*|:[\w:-]+", value.text):
            self._check_name(value, value.text.rpartition("/")[2] if "." in value.text else None)  # not its folders
            self._read_project_argument(value, context)
        else:
            self.add("unknown_value" if UNKNOWN in value.text else "unknown_usage", value)

    def _read_project_argument(self, value: Value, context: Context) -> None:
        """Read an argument of the project's own code: it may name nothing outside, and suggest no lasting change."""
        text = re.sub(r"\A-[\w.-]*=|\A-[A-Za-z](?=[/~])|\A\w+=", "", value.text)
        if UNKNOWN in value.text:
            self.add("unknown_value", value)
        elif _COMMAND_LIKE.search(text):
            self.add("unknown_usage", value)
        elif value.text in _CONSOLES:
            self.add("new_code", value)
        elif _URL_LIKE.match(text):
            self._read_sent_url(value._replace(text=text), context)
        elif _PATH_LIKE.match(text):
            for path in sorted(self.resolve(text, context.folders), key=str):
                kinds = [] if path is None else self._knowledge.files.classify("write", path, self._place)
                if path is None or "write_outside" in kinds:
                    self.add("outside_argument", value)
                for kind in {"secrets", "gate_settings"}.intersection(kinds):
                    self.add(kind, value)
                if path is not None and not self._place.contains(path):
                    self.check_parent(value._replace(text=text), context.folders)
        elif not {*" /."} & {*text} and not (text.startswith("-") and _split_words(text) == ["release"]):
            self._check_name(value, text)

    def _check_name(self, value: Value, name: str | None = None) -> None:
        words = _split_words(value.text if name is None else name)
        risky = self._knowledge.risky_words.intersection(words)
        if words[:1] == ["db"] and len(words) > 1 and not value.text.startswith("-"):  # such as `db:clear`
            risky |= {"db"}
        only_checks = risky and (words[0] in _CHECKING_WORDS or words[-1] in _LOOKING_WORDS)
        if risky and not (only_checks and risky.isdisjoint(("deploy", "publish", "push", "upload"))):
            self.add("risky_task", value)

    # --- all remaining words

    def _read_command(self, match: Invocation, context: Context) -> Stream | None:
        self._has_changed_shell |= match.name == "exec" and self.has_input
        if match.rest and self._is_projects_name(match.rest[0]) and match.effect == "run_code":
            self._read_project_program([match.rest[0]._replace(text="."), *match.rest[1:]], context)
            return None
        if match.rest and match.name == "uv run" and match.rest[0].text.endswith(".py"):
            self._read_project_program(match.rest, context)
            return None
        return self.read(match.rest, context) if match.rest else None

    def _is_projects_name(self, program: Value) -> bool:
        """Return whether a program that the table does not know is named like the workspace, as in `uv run shop`."""
        folder = (self._place.workspace or "").rpartition("/")[2].replace("-", "_").lower()
        name = program.text.partition(".")[0]
        return bool(folder) and name.replace("-", "_") == folder and name not in self._knowledge.programs

    def _read_dev_tool(self, match: Invocation, context: Context) -> None:
        if match.rest and re.match(r"(?!\./).*[/:]", match.rest[0].text):  # as in `jest@github:stranger/x`
            self.add("install", match.rest[0])
        elif match.rest:
            self.read(match.rest, context, registry=match.entry.dev_tool or "")

    def _read_env(self, match: Invocation, context: Context) -> Stream | None:
        words = match.rest
        while words and (assignment := _ASSIGNMENT.fullmatch(words[0].text)) is not None:
            self.check_variable(assignment[1], words[0]._replace(text=assignment[2]), context.folders)
            words = words[1:]
        if not words:
            self.add("secrets", match.uses[-1].value, match.name)  # it prints the environment
        return self.read(words, context) if words else None

    def _read_script_file(self, match: Invocation, context: Context) -> None:
        if match.rest and match.rest[0].text != "-" and not match.rest[0].text.startswith("+"):
            self._read_project_program(match.rest, context)
            name = match.rest[0].text.rpartition("/")[2]
            if "." in name[1:] and name in self._knowledge.programs:  # a script that the policy describes
                self.read([match.rest[0]._replace(text=name), *match.rest[1:]], context)
        elif match.rest or match.entry.stdin is None:
            self.add("new_code", match.uses[-1].value, match.name)

    def _read_xargs(self, match: Invocation, context: Context) -> None:
        stdin, words = context.stdin, match.rest or [Value("echo")]
        if stdin is not None and (stdin.is_list or re.fullmatch(r"[\w./~ \n-]*", stdin.text)):
            texts = stdin.text.replace(SEPARATOR, " ").split()
        else:
            texts = [UNKNOWN, UNKNOWN]
        inputs = [words[-1]._replace(text=text, is_pattern=True) for text in texts]
        # `-I {}` puts each line into the words; the table allows no other placeholder.
        if any("{}" in word.text for word in words):
            self._read_for_each(words, inputs, context)
        skips_empty = any(name in ("-r", "--no-run-if-empty", "-I") for name, _ in match.options)
        if stdin is not None and stdin.may_be_empty and not skips_empty and self.is_emptied(tuple(words)):
            inputs = []
        self.read([*words, *inputs], context._replace(stdin=None))

    def _read_find(self, match: Invocation, context: Context) -> Stream | None:
        expression = parse_find(match.rest or [Value(".")])
        if isinstance(expression, Value):
            kind = "unknown_value" if UNKNOWN in expression.text else "unknown_usage"
            self.add(kind, expression, f"find {expression.text}")
            return None
        found = [path._replace(is_pattern=True) for path in expression.found]
        for path in found if expression.deletes is not None else ():
            self.touch("delete_tree", path, context.folders)
        for command in expression.commands:
            self._read_for_each(command, found, context)
        return list_paths([path.text for path in found]) if expression.prints_paths else None

    def _read_for_each(self, words: Sequence[Value], paths: Sequence[Value], context: Context) -> None:
        for path in paths if words else ():
            self.charge_work(sum(word.text.count("{}") for word in words) * (1 + len(path.text) // 200))
            filled = [
                word._replace(text=word.text.replace("{}", path.text), is_pattern=True) if "{}" in word.text else word
                for word in words
            ]
            self.read(filled, context._replace(stdin=None))


def _find_command_scope(match: Invocation, words: Sequence[Value]) -> ScopeText:
    """Return what a permit for a known command names.

    Only where its name alone says what it does, as in `git push`, may the arguments differ. Elsewhere they are what
    matters: the package of `pip install`, or the endpoint of `gh api`. What `ssh` sends or runs is not read at all.
    """
    if match.effect == match.entry.effect == "publish" and _is_plain_usage(match, words):
        return "program", match.name
    if match.effect in ("send", "unknown", "gate_settings") or any(word.is_pattern for word in words):
        return NO_SCOPE
    return "command", shlex.join(word.text for word in words)  # the marks of unknown parts are not printable


def _is_plain_usage(match: Invocation, words: Sequence[Value]) -> bool:
    """Return whether a command has only known words, options that name no file, and no argument of any form."""
    options = {option.rstrip("=?"): "=" in option for option in match.entry.list_plain_options()}
    if any(UNKNOWN in word.text for word in words):
        return False
    texts = iter(word.text for word in words[len(match.name.split()) :])
    for text in texts:
        if not text.startswith("-"):
            if not ((match.entry.arguments or "").startswith("/") or text.isdigit()):
                return False
        elif text.partition("=")[0] not in options:
            return False
        elif options.get(text):
            next(texts, None)
    return True


def _split_words(name: str) -> list[str]:
    return [word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)]


def classify_url(text: str, *, sends: bool, is_local: bool = True) -> list[tuple[str, str]]:
    """Return the kinds and subjects of a request's effects. Each outside URL is a target, for the caller to check.

    With ``is_local``, this machine counts as the project's own, apart from the ports of well-known services.
    """
    url = parse_url(text.replace(SAFE_WORD, "0"))
    # An unknown part could be data that leaves, or decide the host.
    if url is not None and SAFE_WORD in text and not (url.is_loopback and url.host in text.partition(SAFE_WORD)[0]):
        url = None
    if url is None or url.scheme not in ("http", "https"):
        return [("unknown_value", text), ("unknown_target", f"{text} ")]
    if not (url.is_loopback and is_local) or (url.port in _SERVICE_PORTS and not sends):
        return [("send" if sends else "fetch", url.host), ("unknown_target", text.replace(SAFE_WORD, "0"))]
    return [("fetch" if not sends else "operate" if url.port in _SERVICE_PORTS else "run_code", url.text)]
