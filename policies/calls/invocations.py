"""The effects of one program with its expanded words. Pure.

The table in `programs.py` gives each word a role, and this module turns the roles into effects. It also follows
programs that start other programs, so that a harmless wrapper cannot hide what it runs:

    >>> reader = InvocationReader(Knowledge(), Place("/home/dev/shop"), read_script=lambda script, context: None)
    >>> words = [Value(text) for text in "timeout 5 env A=1 rm -r ../other".split()]
    >>> reader.read(words, Context(folders=frozenset(["/home/dev/shop"])))
    >>> [(effect.kind, effect.subject) for effect in reader.effects]
    [('delete_outside', '/home/dev/other')]

The project's own scripts and tasks cannot be read from a command, so they are judged by their names and arguments:
`make test` runs the project's code, while `make deploy` also suggests a lasting change.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from itertools import islice, takewhile
from typing import Any, Final, NamedTuple, cast, get_args

from msgspec.structs import replace

from sluicegate.policies.calls import command_scopes
from sluicegate.policies.calls.effects import KINDS, ROUTINE_TAGS
from sluicegate.policies.calls.files import Access, Place, may_be_in_git_folder, may_be_instructions
from sluicegate.policies.calls.harmful_words import names_live_system, split_words, suggests_harm
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Invocation, Mismatch, Use, Value
from sluicegate.policies.calls.reach import (
    READS_ALL,
    Search,
    describe_search,
    may_reach_process,
    reads_input,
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
from sluicegate.policies.calls.scripts import is_harmless_awk, is_harmless_sed, parse_find
from sluicegate.policies.calls.shell_outputs import SEPARATOR, Stream, list_paths, predict_output
from sluicegate.policies.calls.sql import read_client_sql
from sluicegate.policies.calls.targets import find_links
from sluicegate.policies.parsing.normal_forms import is_under, parse_url
from sluicegate.schemas.effects import Effect, FileUse, WideScopes

WORK_UNITS_MAX: Final = 4_000
"""How much work one call may take. A unit is about one command or path, and each round of a loop counts.

The gate judges inside a Kafka transaction. A call that took many seconds would make the transaction time out, and would
do so again after each restart.
"""
WRAPPERS_MAX: Final = 12
"""How deeply programs may start each other."""
Folders = frozenset[str | None]
"""The folders in which a command may run, since a `cd` can fail. None is an unknown one."""

_ACCESSES: Final = frozenset(get_args(Access))
_SYSTEM_FOLDER: Final = re.compile(r"(?:/usr(?:/local(?:/go)?)?|/opt/homebrew)?/s?bin")
"""Matches the folders of installed programs, such as `/bin` and `/usr/local/bin`."""
_TOOL_FOLDER: Final = re.compile(r"(?:.*/)?(?:node_modules/\.bin|\.?v?env/bin|vendor/bin)")
"""Matches the folders of a project's tools, such as `node_modules/.bin` and `.venv/bin`."""
_PYTHON: Final = re.compile(r"(python|pip)[23](?:\.[0-9]+)?")
"""Matches `python3.12` or `pip3`, which the table lists without a version."""
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL | re.ASCII)
"""Matches `NAME=value`."""
_PLACEHOLDER: Final = re.compile(f"{SAFE_WORD}|{UNKNOWN}")
_PLAIN_VALUE: Final = re.compile(rf"(?:[\w{SAFE_WORD}][\w.,+@{SAFE_WORD}-]*)?")
"""Matches the value of a variable that is no path, option or command, such as `test`, `1.2` or nothing."""
_PATH_LIST: Final = re.compile(rf"(?!-)[\w./:~@{SAFE_WORD}-]+")
"""Matches the value of a variable that consists of paths, such as `./src:./lib`."""
_PLAIN_ARGUMENT: Final = re.compile(r"[\w./:=@,+~-]+")
"""Matches a word without spaces, wildcards or unknown parts, such as `--out=a.txt`."""
_SUBCOMMAND: Final = re.compile(r"[A-Za-z][\w:-]*")
"""Matches a word that may be a subcommand, such as `sync` or `cache:clear`."""
_DECISIVE_WORD: Final = re.compile(
    r"-[A-Za-z]?[fryRH][A-Za-z]?\Z|--.*(?:force|hard|overwrite|yes|all|recursive|admin|host|server|url|remote|exec)"
    r"|--(?:dry|no-?op|simulate|what-?if)|.*[@:]|\w+=|(?:.*=)?\d+(?:\.\d+){3}"
)
"""Matches the start of a word that can change what an unknown program does.

These are options that commonly make it do more (`-f`, `--all`), act elsewhere (`--host`) or only pretend (`--dry-run`),
addresses (`ann@host`, `10.0.0.1`), and assignments (`env=prod`).
"""
_SUBCOMMAND_WORDS_MAX: Final = 2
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
_OPTION_PREFIX: Final = re.compile(r"\A-[\w.-]*=|\A-[A-Za-z](?=[/~])|\A\w+=")
"""Matches what precedes the value in `--out=/tmp/a`, `-o/tmp/a` and `OUT=/tmp/a`."""
_REVISION_PREFIX: Final = re.compile(r"\A:(?:\([^)]*\)|[!^/]*)|\A[^:]*:")
"""Matches what precedes the path in git's `HEAD:src/a.py`, `:!src` and `:(top)src`."""
_FILE_TO_SEND: Final = re.compile(r"[\w.\[\]-]*=?[@<]([^;]*)")
"""Captures the file in curl's `@a.json`, `name=<a.txt` and `file=@a.png;type=image/png`."""
_LOCAL_DATABASE: Final = re.compile(r"[A-Za-z_][\w-]*|/[\w./-]*|")
"""Matches a name without a dot (`shop_dev`), the path of a socket, or nothing."""
_READS_OWN_INPUT: Final = re.compile(r"\b(?:read|head|od|xxd|hexdump)\b.*\n.")
"""Finds a command such as `head -c 1` that can consume the start of the next line of a script."""
_CONSOLES: Final = frozenset("shell shell_plus dbshell runner console dbconsole eval exec tinker repl".split())
"""Commands of frameworks that run the code that they are given."""
_EDITORS: Final = frozenset("sed gsed yq sort uniq gzip gunzip".split())
"""Programs that choose the content of the files that they write, unlike `touch` or a compiler."""
_RECOVERABLE_DELETIONS: Final = ("git rm", "rmdir")
"""These remove only what git has, or empty folders."""
_INERT_KINDS: Final = ("unknown_program", "unknown_usage", "unknown_variable", "outside_argument")
"""What prose and subcommands often yield if they are read as a command, as `set viewport 800` does."""
_OFTEN_WRAPPED: Final = frozenset("awk bun cargo curl gh git make npm npx pip pnpm rg sed tar uv wget yarn".split())
"""Programs whose name, as the first argument of an unknown program, is hardly a subcommand."""
_PLAIN_HEADER: Final = re.compile(r"(?i)accept: ?[\w./+*-]{1,60}|x-github-api-version: ?[\d-]{1,10}")
_IMAGE_BUILDS: Final = ("docker build", "docker buildx build", "podman build")
_TASK_FILES: Final = {"make": "Makefile", "just": "justfile", "task": "Taskfile.yml", "rake": "Rakefile"}
"""The file from which each task runner takes its commands."""
_STDIN_PATHS: Final = ("-", "/dev/stdin", "/dev/fd/0")
_JQ_BEYOND_INPUT: Final = re.compile(r'(?<![\w."])env\b|\$\s*ENV|\A\s*(?:import|include)\s')
"""Finds where a jq filter reads more than its input: `env`, `$ENV`, `import` and `include`."""
_CHECKING_WORDS: Final = frozenset("build check fmt format lint test tests typecheck".split())
"""A task that starts with one of these words only checks something, as `test:migrate` does."""
_LOOKING_WORDS: Final = frozenset("check generate logs show status studio version".split())
"""A task that ends with one of these words only shows something, as `migrate:status` does."""
_SERVICE_PORTS: Final = frozenset(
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


class InvocationReader:
    """Collects the effects of the programs of one call. ``read_script`` reads a text that a shell is given."""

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
        self._has_changed_shell = False
        """Whether programs now get a variable that is not known to be harmless, or the input of an `exec <`."""
        self._exported: dict[str, None] = {}
        """The assignments of those variables, such as `FORCE=1`."""
        self._is_trying = False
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
        self._rest_readers: Mapping[str, Callable[[Invocation, Context], Stream | None]] = {
            "command": self._read_command,
            "dev_tool": self._read_dev_tool,
            "env": self._read_env,
            "script": self._read_script_file,
            "xargs": self._read_xargs,
            "find": self._read_find,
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
    ) -> None:
        """Record an access to a path.

        ``use`` is `create` if the command chooses the whole content of the file, and `edit` if it chooses a part. It is
        `run` for a script in ``language``.
        """
        # `-` is the standard input or output, except in `rm -`.
        if not value.text or (value.text == "-" and not access.startswith("delete")):
            return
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
                self.add(kind, value, shown, scope, wide_scopes=find_folder_scopes(kind, path, self._place), **file)
            # `sed -i d *.md` also edits `CLAUDE.md`.
            if access == "write" and value.is_pattern and may_be_instructions(path):
                self.add("protected", value, shown)
            # `echo ... > x.sh; sh x.sh` runs code that is not the project's.
            if is_new_code:
                language_of_file = language or command_scopes.guess_language("", path)
                self.add("new_code", value, wide_scopes=command_scopes.list_code_scopes(language_of_file))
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
        """Record the effect `gate_settings` if a word can name the policy's folder or one of its parents."""
        if any(map(self._knowledge.files.holds_policy, self._resolve_known(value.text, folders))):
            self.add("gate_settings", value)

    def _resolve_known(self, text: str, folders: Folders) -> list[str]:
        """Return the paths that a word may name, without the unknown ones."""
        return [path for path in self.resolve(text, folders) if path]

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

    # --- programs

    def read(self, words: Sequence[Value], context: Context, *, registry: str | None = None) -> Stream | None:
        """Record the effects of a program with its arguments, and return its output if that is known.

        ``registry`` is given if the program is downloaded when it is missing, such as `npm` for `npx jest`. Raises
        TooLong.
        """
        self.charge_work(1 + len(words) // 2 + sum(len(word.text) for word in words) // 200)
        if context.depth > WRAPPERS_MAX:
            raise TooLong
        program = self._find_program(words, context)
        if program is None:
            return None
        # An effect of the command as a whole marks all of its words.
        whole = Value("", words[0].start, max(word.end for word in words))
        arguments = words[1:]
        match = self._knowledge.programs.match(program, arguments)
        # `npx jest` runs the well-known tool, but `npx pytest` runs whatever package has that name on npm.
        is_from_registry = isinstance(match, Invocation) and match.entry.dev_tool == registry
        if registry is not None and not is_from_registry:
            self.add("install", program, wide_scopes=(("package", f"{program.text} ({registry})"),))
        if isinstance(match, Mismatch):
            self._read_mismatch(match, words[0].text, [program, *arguments], context)
            return None
        return self._read_invocation(match, [program, *arguments], whole, context._replace(depth=context.depth + 1))

    def _read_mismatch(self, match: Mismatch, written: str, words: Sequence[Value], context: Context) -> None:
        """Record a command that the table does not know. ``written`` is its program as the command spells it."""
        program = words[0].text
        # An approval of `shopctl` must not cover `.venv/bin/shopctl` or `npx shopctl`, which may be other files.
        paths = self.resolve(written, context.folders) if "/" in written else {written}
        if self._is_trying or match.kind == "unknown_value" or len(paths) != 1 or None in paths:
            self.add(match.kind, match.value, match.name)
            return
        identity = f"{context.launcher} {min(paths)}".strip()  # type: ignore[type-var]  # None is excluded above
        kind, scope = NO_SCOPE
        if match.kind == "unknown_program":
            kind, scope = self._find_unknown_scope(match.name, words, context)
        narrow = kind, (kind and identity + scope.removeprefix(program)) or ""
        wide_scopes = self._list_wide_scopes(match, identity, words, context)
        self.add(match.kind, match.value, match.name, narrow, wide_scopes=wide_scopes, file_use="program", file=program)

    def _list_wide_scopes(self, match: Mismatch, identity: str, words: Sequence[Value], context: Context) -> WideScopes:
        """Return what an approval can cover in its conversation, for a command that the table does not know."""
        program, *arguments = (word.text for word in words)
        risky_words = self._knowledge.risky_words
        if program in command_scopes.NEVER_COVERED or names_live_system(program) or suggests_harm(program, risky_words):
            return ()
        # A wildcard in the place of a subcommand can match a file named `delete`.
        may_be_verb = any(word.is_pattern and not re.search(r"[./]", word.text) for word in words[:4])
        if may_be_verb or any(UNKNOWN in word.text for word in words):
            return ()
        name = identity + match.name.removeprefix(program)
        scopes = command_scopes.list_program_scopes(name, arguments, risky_words, [*self._exported])
        may_wrap = match.kind == "unknown_program"
        paths = self._list_argument_scopes(words[1:], context, may_wrap=may_wrap) if scopes else None
        if paths is None:
            return ()
        if program in command_scopes.LANGUAGES:
            return command_scopes.list_code_scopes(command_scopes.LANGUAGES[program])
        # An unknown option of a known program can do anything, as `rg --pre sh` does. Only the same command is covered.
        if match.kind != "unknown_program" or not all(map(_SUBCOMMAND.fullmatch, match.name.split()[1:])):
            is_exact = self._is_described_by_words(context) and not any(word.is_pattern for word in words)
            return (("command", f"{identity} {shlex.join(arguments)}"),) if is_exact else ()
        surroundings = self._list_surrounding_scopes(name, context)
        return () if surroundings is None else (*scopes, *paths, *surroundings)

    def _list_surrounding_scopes(self, name: str, context: Context) -> WideScopes | None:
        """Return the scopes for a command's input, variables and outside folder, or None if it must always ask."""
        if None in context.folders or command_scopes.has_harmful_argument([*self._exported], ()):
            return None
        scopes = [("usage", f"{assignment} {name}") for assignment in self._exported]
        if self.has_input or (self._has_changed_shell and not self._exported):
            if context.stdin is not None and self._hides_harm([Value(context.stdin.text)], context):
                return None
            scopes.append(("input", name))
        for folder in sorted(filter(None, context.folders)):
            if not self._knowledge.files.is_own(folder, self._place):
                found = find_folder_scopes("run_outside", f"{folder}/", self._place)
                if not found:
                    return None
                scopes += found
        return tuple(scopes)

    def _list_argument_scopes(
        self, arguments: Sequence[Value], context: Context, *, may_wrap: bool
    ) -> WideScopes | None:
        """Return the scopes of the outside paths among the arguments of an unknown program.

        Return None if an argument makes the command ask every time, such as a secret file or a dangerous command.
        """

        def read_paths() -> None:
            for word in arguments:
                if "://" in word.text:
                    url = parse_url(_OPTION_PREFIX.sub("", word.text))
                    if url is not None and url.is_loopback and (url.port in _SERVICE_PORTS or url.scheme[:4] != "http"):
                        self.add("operate", word)
                elif command_scopes.is_word(word.text) or word.text.startswith(("/", "~", ".")):
                    for part in re.split("[,:=@+]", _OPTION_PREFIX.sub("", word.text)):
                        path = word._replace(text=re.sub(r"\A-+[\w-]*", "", part))
                        self.touch("write" if re.search("[/.~]", path.text) else "read", path, context.folders)
                        if path.text.startswith(("/", "~", "..")):
                            self.check_parent(path, context.folders)

        scopes: list[tuple[str, str]] = []
        for effect in self._try(read_paths):
            if effect.kind == "write_outside" and effect.wide_scopes:
                scopes += [("paths", folder) for _, folder in effect.wide_scopes]
            elif effect.kind not in ("read", "write"):
                return None
        return None if self._hides_harm(arguments, context, may_wrap=may_wrap) else tuple(dict.fromkeys(scopes))

    def _hides_harm(self, arguments: Sequence[Value], context: Context, *, may_wrap: bool = True) -> bool:
        """Return whether arguments would be a command that waits, if the unknown program were a wrapper for them.

        With ``may_wrap``, the scripts that such a command would run are recorded as files that the call reads.
        """
        inner = context._replace(stdin=None, launcher="")

        def read_commands() -> None:
            for index, word in enumerate(arguments):
                text = _OPTION_PREFIX.sub("", word.text).strip()
                name = next(iter(text.split()), "").rpartition("/")[2]
                if re.sub(r"(?<=python)[\d.]+", "", name) not in self._knowledge.programs:
                    continue
                if command_scopes.is_word(text):
                    self.read([word._replace(text=text), *arguments[index + 1 :]], inner)
                else:
                    self._read_script(word._replace(text=text), inner)

        effects = self._try(read_commands)
        if arguments and arguments[0].text.startswith("./"):
            effects += self._try(lambda: self._read_project_program(arguments[:1], inner))
        # `rtk python a.py` must ask again if the conversation has written `a.py`.
        runs = (effect for effect in effects if may_wrap and effect.file_use == "run" and effect.kind == "run_code")
        self.effects |= dict.fromkeys(replace(effect, kind="read", scope_kind=None, scope="") for effect in runs)
        kinds = {effect.kind for effect in effects}
        if arguments and arguments[0].text in _OFTEN_WRAPPED and kinds & {"unknown_usage", "unknown_program"}:
            return True
        return any(KINDS[kind].tag not in ROUTINE_TAGS and kind not in _INERT_KINDS for kind in kinds)

    def _try(self, read: Callable[[], None]) -> list[Effect]:
        """Return the effects that ``read`` finds, without recording them."""
        before = self.effects, self._created, self._exported, self._has_changed_shell, self.possibly_empty
        self.effects, self._created, self._exported, self.possibly_empty = {}, set(), {}, {}
        self._is_trying = True
        try:
            read()
            return [*self.effects]
        finally:
            self._is_trying = False
            self.effects, self._created, self._exported, self._has_changed_shell, self.possibly_empty = before

    def _find_unknown_scope(self, name: str, words: Sequence[Value], context: Context) -> ScopeText:
        """Return what a permit can name for a program or subcommand that is not in the table.

        For `shopctl cache clear --verbose images`, that is `shopctl cache clear --verbose` with any plain arguments.
        For `shopctl cache clear --force`, it is only the exact command. A command with input, with unusual words or
        with a path that matters gets no scope.
        """
        texts = [word.text for word in words]
        program, arguments = texts[0], texts[1:]
        is_plain = program != "eval" and all(map(_PLAIN_ARGUMENT.fullmatch, texts))
        if not is_plain or not self._is_described_by_words(context) or not self._are_harmless(words[1:], context):
            return NO_SCOPE

        leading = [*takewhile(_SUBCOMMAND.fullmatch, arguments)]
        # If the table knows the program, ``name`` has all subcommands up to the unknown one.
        named_count = len(name.split()) - 1
        subcommands = leading[: max(named_count, _SUBCOMMAND_WORDS_MAX)]
        rest = arguments[len(subcommands) :]
        # Without a subcommand, the options decide what the program does.
        lacks_subcommand = len(leading) < max(1, named_count)
        # If an argument is a known program, as in `shopctl run job rm`, this may be a wrapper for any program.
        has_decisive_word = any(text in self._knowledge.programs or _DECISIVE_WORD.match(text) for text in rest)
        if lacks_subcommand or has_decisive_word or any(find_links(" ".join(rest))):
            return "command", " ".join(texts)
        # Nobody knows what another option would do, so the permit names those that were approved.
        options = sorted({text.partition("=")[0] for text in rest if text.startswith(("-", "+"))})
        return "program", " ".join([program, *subcommands, *options])

    def _are_harmless(self, arguments: Sequence[Value], context: Context) -> bool:
        """Return whether words would pass as arguments of the project's code, even if each part is a file to write."""
        # A separate reader keeps these hypothetical effects out of the result.
        trial = InvocationReader(self._knowledge, self._place, self._read_script)
        for word in arguments:
            trial._read_project_argument(word, context)
            for part in re.split("[,:=@+]", word.text):  # `--in=a.txt,.env` names two files
                without_option = re.sub(r"\A-+[\w-]*", "", part)
                trial.touch("write", word._replace(text=without_option), context.folders)
        return all(effect.kind in ("run_code", "write") for effect in trial.effects)

    def _find_program(self, words: Sequence[Value], context: Context) -> Value | None:
        """Return the name to look up in the table, such as `python` for `/usr/bin/python3`.

        Return None if there is nothing to look up, because the name is unknown or the program is a script such as
        `./build.sh`. The effects are recorded here in those cases.
        """
        program = words[0]
        folder, slash, name = program.text.rpartition("/")
        is_wildcard = program.is_pattern and program.text not in ("[", "[[")
        if UNKNOWN in program.text or SAFE_WORD in name or is_wildcard:
            self.add("unknown_value", program)
            return None
        if versioned := _PYTHON.fullmatch(name):
            name = versioned[1]
        if not slash or _SYSTEM_FOLDER.fullmatch(folder):
            return program._replace(text=name)
        # `.venv/bin/pip install x` both runs a file of the project and does what `pip install` does.
        if name in self._knowledge.programs or _TOOL_FOLDER.fullmatch(folder):
            self.touch("run", program, context.folders, use="run", language=command_scopes.SHELL)
            return program._replace(text=name)
        self._read_project_program(words, context)
        return None

    def _read_project_program(self, words: Sequence[Value], context: Context, interpreter: str = "") -> None:
        """Read a script that the table does not describe, by its location, its name and its arguments."""
        language = command_scopes.guess_language(interpreter, words[0].text)
        self.touch("run", words[0], context.folders, use="run", language=language)
        self._check_risky_name(words[0], words[0].text.rpartition("/")[2])
        for word in words[1:]:
            self._read_project_argument(word, context)

    def _read_invocation(
        self, match: Invocation, words: Sequence[Value], whole: Value, context: Context
    ) -> Stream | None:
        """Record the effects of a command that the table knows, and return its output if that is known."""
        # `git -C ../other` changes the folder for all other words, so it comes first.
        for folder in _list_values(match, "folder"):
            context = context._replace(folders=self.resolve(folder.text, context.folders))

        if match.effect == "write":
            self._touch_cwd("write", whole, match.name, context.folders)
        elif match.effect == "run_code":
            self._touch_cwd("run", whole, match.name, context.folders)
        elif match.effect != "none":
            scope = _find_command_scope(match, words) if self._is_described_by_words(context) else NO_SCOPE
            wide_scopes = self._list_known_scopes(match, words, context)
            is_branch_push = any(kind == "branches" for kind, _ in wide_scopes)
            pushed = {"file_use": "push", "file": " ".join(_list_push_arguments(words))} if is_branch_push else {}
            self.add(match.effect, whole, match.name, scope, wide_scopes=wide_scopes, **pushed)
        if match.name == "git tag" and match.effect != "read":  # a later `git push` cannot tell it from a branch
            for word in words[2:]:
                if command_scopes.BRANCH_NAME.fullmatch(word.text):
                    self.add("write", whole, match.name, file_use="tag", file=word.text)

        if match.searches_cwd:
            # `rg x` searches the working folder. `grep x` reads its input, unless a wildcard supplies `-r`.
            only_reads_input = reads_input(match.name, match.options) and not match.option_wildcards
            role = "file" if only_reads_input else "search"
            self._read_use(Use(role, whole._replace(text=".")), match, context)
        output = None
        for use in match.uses:
            if use.role in self._rest_readers:
                output = self._rest_readers[use.role](match, context)
            else:
                self._read_use(use, match, context)
        if _list_values(match, "send_url"):
            # In `curl -T report.pdf URL`, a permit for the URL must not cover the upload of any file.
            for upload in _list_values(match, "read"):
                self.add("send", upload)
        self._read_implied_paths(match, whole, context)
        self._read_stdin(match, whole, context)
        # Any folder below the workspace can be a repository of its own, with a name that the agent has chosen.
        is_at_top = context.folders == {self._place.workspace}
        workspace = self._place.workspace if is_at_top else None
        return output or predict_output(words, context.stdin, workspace)

    def _list_known_scopes(self, match: Invocation, words: Sequence[Value], context: Context) -> WideScopes:
        """Return what an approval can cover in its conversation, for the own effect of a command in the table."""
        if match.effect not in ("unknown", "publish") or any(UNKNOWN in word.text for word in words):
            return ()
        if match.effect == "unknown":  # such as `python -c`, but not `bun run --registry`
            return _list_inline_scopes(match.name)
        if self._has_changed_shell or None in context.folders or any(word.is_pattern for word in words):
            return ()
        read = (path for value in _list_values(match, "read") for path in self.resolve(value.text, context.folders))
        if not all(path and self._knowledge.files.is_own(path, self._place) for path in read):
            return ()  # `gh issue comment -F ~/taxes.txt` publishes that file
        texts = [word.text for word in words[1:]]
        if match.name == "git push":
            scopes: WideScopes = tuple(filter(None, [command_scopes.find_push_scope(_list_push_arguments(words))]))
        else:
            scopes = command_scopes.list_discussion_scopes(match, texts)
        # Another folder may be another repository, in which the same name means another remote.
        folders = sorted(filter(None, context.folders - {self._place.workspace}))
        place = f" (in {', '.join(folders)})" if folders else ""
        return tuple((kind, subject + place) for kind, subject in scopes)

    def _read_implied_paths(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read the paths that a command uses without naming them, which the table's notation cannot express."""
        if match.name in _IMAGE_BUILDS:
            # `docker build .` can copy its whole folder into the image. The value of `-f` is a source too, but is not
            # that folder.
            dockerfiles = [value for name, value in match.options if name in ("-f", "--file")]
            sources = _list_values(match, "source")
            folder = sources[-1] if len(sources) > len(dockerfiles) else whole._replace(text=".")
            self.check_parent(folder, context.folders)
        elif match.name in ("bun run", "coverage run"):
            # Their first argument is a task or a module, unless there is a script of that name.
            for value in [one for one in _list_values(match, "task", "project") if not one.text.startswith("-")][:1]:
                is_module = not re.search(r"\.py\Z|/", value.text)
                is_python = match.name == "coverage run"
                path = f"{value.text.replace('.', '/')}.py" if is_python and is_module else value.text
                if is_python or "." in path:
                    language = "Python" if is_python else "JavaScript"
                    self.touch("run", value._replace(text=path), context.folders, use="run", language=language)
        elif match.name in _TASK_FILES:
            self._read_task_file(match, whole, context)
        elif match.name == "wget" and not any(name in ("-O", "--spider") for name, _ in match.options):
            # `wget https://example.com/.mcp%2Ejson` writes `./.mcp.json`.
            for url in _list_values(match, "url"):
                without_query = url.text.partition("#")[0].partition("?")[0]
                escaped_name = without_query.rpartition("/")[2]
                name = re.sub("%([0-9A-Fa-f]{2})", lambda escape: chr(int(escape[1], 16)), escaped_name)
                self._read_created(url._replace(text=f"./{name}"), context)

    def _read_task_file(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read a file such as `Makefile` as a script, unless the command only runs checks such as `make test`."""
        tasks = [split_words(value.text) for value in _list_values(match, "task") if "=" not in value.text]
        if tasks and all(words and words[0] in _CHECKING_WORDS for words in tasks):
            return
        for name in [value.text for value in _list_values(match, "source")] or [_TASK_FILES[match.name]]:
            for path in self._resolve_known(name, context.folders):
                script = {"file_use": "run", "file": path, "language": command_scopes.SHELL}
                self.add("run_code", whole, name, ("program", match.name), **script)

    def _is_described_by_words(self, context: Context) -> bool:
        """Return whether a command runs in the workspace and gets nothing but its words."""
        return self._is_in_workspace(context) and not self.has_input and not self._has_changed_shell

    def _is_in_workspace(self, context: Context) -> bool:
        return all(folder is not None and self._place.contains(folder) for folder in context.folders)

    def _touch_cwd(self, access: Access, whole: Value, name: str, folders: Folders) -> None:
        """Record the effect of a program that works on its working folder, such as `git commit` or `pytest`."""
        for folder in sorted(self.resolve(".", folders), key=str):
            kinds = ["unknown_value"] if folder is None else self._knowledge.files.classify(access, folder, self._place)
            for kind in kinds:
                # For routine work, a reviewer wants to see the program. Otherwise the folder is what matters.
                subject = name if folder is None or kind in ("write", "run_code") else folder
                scope: ScopeText = ("program", name) if kind == "run_code" else NO_SCOPE
                wide_scopes = find_folder_scopes(kind, f"{folder}/", self._place)
                self.add(kind, whole, subject, scope, wide_scopes=wide_scopes)

    def _read_stdin(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read the input of a shell or a database client as code, as in `echo 'rm -r src' | bash`."""
        role, stdin = match.entry.stdin, context.stdin
        # `stdin: none` marks a program that is known only while its words are all that it gets.
        if role == "none" and not self._is_described_by_words(context):
            self.add("unknown_usage", whole, match.name)
        if role is None or role == "none" or match.effect == "read":
            return
        # In `bash -c 'ls'` and `bash build.sh`, the input is only data.
        if _list_values(match, "shell", "sql") or (match.rest and _list_values(match, "script")):
            return
        # If the script consumes a part of itself, the shell runs other commands than those that we see.
        if stdin is None or stdin.is_list or (role == "shell" and _READS_OWN_INPUT.search(stdin.text)):
            self.add("new_code", whole, match.name)
        else:
            self._read_use(Use(role, whole._replace(text=stdin.text)), match, context._replace(stdin=None))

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

    def _read_recoverable_deletion(self, value: Value, folders: Folders) -> None:
        effects, self.effects = self.effects, {}
        try:
            self.touch("delete", value, folders)
        finally:
            for effect in self.effects:
                is_routine = effect.kind == "delete_file"
                effects[replace(effect, kind="clean_up", file_use="", file="") if is_routine else effect] = None
            self.effects = effects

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
            path for value in _list_values(match, "destination") for path in self.resolve(value.text, folders)
        ]
        # We cannot look at the disk, so a name with a dot inside it, such as `a.py`, counts as a file.
        is_file = "." in source.text.rpartition("/")[2][1:-1]

        def keeps_source(destination: str | None) -> bool:
            if destination is None or not self._place.contains(destination):
                return False
            # After `mv src build`, the folder is gone with the next cleaning.
            return not self._knowledge.files.is_disposable(destination, self._place)

        access: Access
        if all(map(keeps_source, destinations)):
            access = "write"
        elif is_file:
            access = "delete"
        else:
            access = "delete_tree"
        # `mv *.md docs` changes the content of no file, so its wildcard does not count as editing `CLAUDE.md`.
        self.touch(access, source._replace(is_pattern=False), folders)
        # After a parent of the run folder is moved, nobody would know where the run folder is.
        self._check_replaced_folder(source, folders)

    def _read_destination(self, destination: Value, match: Invocation, folders: Folders) -> None:
        """Read the destination of a copy, a move or a link. It may be a file or a folder, so both cases count."""
        # A moved file is not new, and `cp -n` leaves an existing file as it is. Deleting such a file later must ask.
        is_copy = match.name == "cp" and not any(name in ("-n", "-i", "-u") for name, _ in match.options)
        use: FileUse = "create" if is_copy else "move"
        self.touch("write", destination, folders, use="" if destination.text.endswith("/") else use)
        for source in _list_values(match, "move", "read", "search", "write", "link"):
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
        names = [destination.text for destination in _list_values(match, "destination")] or ["."]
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
        for kind, subject in classify_url(value.text, sends=False):
            is_covered = is_plain and kind == "unknown_target"
            self.add(kind, value, subject, wide_scopes=find_fetch_scopes(subject) if is_covered else ())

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
            self.add(_get_unknown_kind(value), value)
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
        assignment = _ASSIGNMENT.fullmatch(value.text)
        if assignment is not None:
            self.check_variable(assignment[1], value._replace(text=assignment[2]), context.folders)
        elif _TASK_NAME.fullmatch(value.text):
            # For a file such as `deploy/check.py`, the names of its folders do not count.
            name = value.text.rpartition("/")[2] if "." in value.text else value.text
            self._check_risky_name(value, name)
            self._read_project_argument(value, context)
        else:
            self.add(_get_unknown_kind(value), value)

    def _read_project_argument(self, value: Value, context: Context) -> None:
        """Read an argument of the project's own code. Report code, URLs, outside paths and risky words in it."""
        text = _OPTION_PREFIX.sub("", value.text)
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
                self.add("outside_argument", value, wide_scopes=scopes)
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
        seems_to_check = words[0] in _CHECKING_WORDS or words[-1] in _LOOKING_WORDS
        publishes = not risky.isdisjoint(("deploy", "publish", "push", "upload"))
        if publishes or not seems_to_check:
            self.add("risky_task", value)

    # --- all remaining words

    def _read_command(self, match: Invocation, context: Context) -> Stream | None:
        """Read the command that a wrapper starts, such as `rm x` in `timeout 5 rm x`."""
        # After `exec < file`, all later commands read that file.
        self._has_changed_shell |= match.name == "exec" and self.has_input
        if not match.rest:
            return None
        program, *arguments = match.rest
        if self._is_projects_name(program) and match.effect == "run_code":
            self._read_project_program([program._replace(text="."), *arguments], context)
            if match.name == "python -m":
                module = program.text.replace(".", "/")
                for file in (f"{module}.py", f"{module}/__main__.py"):
                    self.touch("run", program._replace(text=file), context.folders, use="run", language="Python")
            return None
        if match.name == "uv run" and program.text.endswith(".py"):
            self._read_project_program(match.rest, context)
            return None
        return self.read(match.rest, context._replace(launcher=match.name) if match.effect == "run_code" else context)

    def _is_projects_name(self, program: Value) -> bool:
        """Return whether a program that the table does not know is named like the workspace, as in `uv run shop`."""
        folder = (self._place.workspace or "").rpartition("/")[2].replace("-", "_").lower()
        name = program.text.partition(".")[0]
        return bool(folder) and name.replace("-", "_") == folder and name not in self._knowledge.programs

    def _read_dev_tool(self, match: Invocation, context: Context) -> None:
        """Read the tool that `npx` or `uvx` starts, and downloads if it is missing."""
        if not match.rest:
            return
        tool = match.rest[0]
        # A `/` or `:` names another source, as in `jest@github:stranger/x`, unless the word is a local `./path`.
        if re.match(r"(?!\./).*[/:]", tool.text):
            self.add("install", tool)
        else:
            self.read(match.rest, context._replace(launcher=match.name), registry=match.entry.dev_tool or "")

    def _read_env(self, match: Invocation, context: Context) -> Stream | None:
        """Read the assignments and the command in `env A=1 make`."""
        words = match.rest
        while words and (assignment := _ASSIGNMENT.fullmatch(words[0].text)) is not None:
            self.check_variable(assignment[1], words[0]._replace(text=assignment[2]), context.folders)
            words = words[1:]
        if not words:
            self.add("secrets", match.uses[-1].value, match.name)  # without a command, it prints the environment
            return None
        return self.read(words, context)

    def _read_script_file(self, match: Invocation, context: Context) -> None:
        """Read the script that an interpreter runs, with its arguments, as in `python manage.py migrate`."""
        if not match.rest:
            # A bare `python` runs its input. If the entry has `stdin`, `_read_stdin` reads that input instead.
            if match.entry.stdin is None:
                self.add(
                    "new_code", match.uses[-1].value, match.name, wide_scopes=self._list_input_scopes(match, context)
                )
            return
        script, *arguments = match.rest
        # `python -` runs its input too, and the `+x` in `bash +x` is an option that we do not follow.
        if script.text == "-" or script.text.startswith("+"):
            self.add("new_code", match.uses[-1].value, match.name, wide_scopes=self._list_input_scopes(match, context))
            return
        self._read_project_program(match.rest, context, match.name.partition(" ")[0])
        name = script.text.rpartition("/")[2]
        if "." in name[1:] and name in self._knowledge.programs:  # the table describes a script of this name
            self.read([script._replace(text=name), *arguments], context)

    def _list_input_scopes(self, match: Invocation, context: Context) -> WideScopes:
        """Return the scope of the code that an interpreter reads as its input. `curl URL | python` gets none."""
        is_visible = context.stdin is not None and UNKNOWN not in context.stdin.text
        return _list_inline_scopes(match.name) if is_visible else ()

    def _read_xargs(self, match: Invocation, context: Context) -> None:
        """Read the command that `xargs` starts, with the words of its input as further arguments."""
        stdin, words = context.stdin, match.rest or [Value("echo")]
        # Other input may have quotes or backslashes, which `xargs` interprets in its own way.
        if stdin is not None and (stdin.is_list or re.fullmatch(r"[\w./~ \n-]*", stdin.text)):
            texts = stdin.text.replace(SEPARATOR, " ").split()
            if not any(name == "-0" for name, _ in match.options):
                texts = self.split_names(texts)
        else:
            texts = [UNKNOWN, UNKNOWN]
        inputs = [words[-1]._replace(text=text, is_pattern=True) for text in texts]
        # `-I {}` puts each line into the words; the table allows no other placeholder.
        if any("{}" in word.text for word in words):
            self._read_for_each(words, inputs, context)
        # With empty input, `xargs grep -r x` still runs once, and then searches the working folder.
        skips_empty = any(name in ("-r", "--no-run-if-empty", "-I") for name, _ in match.options)
        if stdin is not None and stdin.may_be_empty and not skips_empty and self.is_emptied(tuple(words)):
            inputs = []
        self.read([*words, *inputs], context._replace(stdin=None))

    def _read_find(self, match: Invocation, context: Context) -> Stream | None:
        """Read what `find` deletes and runs, and return the paths that it prints."""
        expression = parse_find(match.rest or [Value(".")])
        if isinstance(expression, Value):
            self.add(_get_unknown_kind(expression), expression, f"find {expression.text}")
            return None
        found = [path._replace(is_pattern=True) for path in expression.found]
        if expression.deletes is not None:
            for path in found:
                self.touch("delete_tree", path, context.folders)
        for command in expression.commands:
            self._read_for_each(command, found, context)
        return list_paths([path.text for path in found]) if expression.prints_paths else None

    def _read_for_each(self, words: Sequence[Value], paths: Sequence[Value], context: Context) -> None:
        """Read a command such as `rm {}` once for each path, with the path in place of `{}`."""
        if not words:
            return
        placeholder_count = sum(word.text.count("{}") for word in words)
        for path in paths:
            self.charge_work(placeholder_count * (1 + len(path.text) // 200))
            filled = [_fill_in(word, path) for word in words]
            self.read(filled, context._replace(stdin=None))


def _fill_in(word: Value, path: Value) -> Value:
    """Return a word with a path in place of each `{}`."""
    if "{}" not in word.text:
        return word
    return word._replace(text=word.text.replace("{}", path.text), is_pattern=True)


def _list_values(match: Invocation, *roles: str) -> list[Value]:
    """Return the words of a command that have one of these roles."""
    return [use.value for use in match.uses if use.role in roles]


def _has_wildcard(text: str) -> bool:
    return "*" in text or "?" in text or "[" in text


def _get_unknown_kind(word: Value) -> str:
    """Return the kind of effect for a word that we do not understand."""
    return "unknown_value" if UNKNOWN in word.text else "unknown_usage"


def _list_inline_scopes(interpreter: str) -> WideScopes:
    language = command_scopes.LANGUAGES.get(interpreter.removesuffix(" eval").removesuffix(" -e"))
    return () if language is None else command_scopes.list_code_scopes(language)


def _list_push_arguments(words: Sequence[Value]) -> list[str]:
    """Return the words after `git push`, or none if it is unclear where they begin, as in `git -C push push`."""
    texts = [word.text for word in words]
    return [] if texts.count("push") != 1 else texts[texts.index("push") + 1 :]


def _find_command_scope(match: Invocation, words: Sequence[Value]) -> ScopeText:
    """Return what a permit can name for a known command.

    The arguments may differ only if the name alone says what the command does, as with `gh pr create`. For other
    commands the arguments are what matters, such as the package of `pip install` or the endpoint of `gh api`, so the
    permit names the exact command. A command such as `ssh` gets no scope, because we do not read what it sends or runs.
    """
    if match.name == "git push" and match.effect == "publish":
        kind, subject = command_scopes.find_push_scope(_list_push_arguments(words)) or NO_SCOPE
        if kind is None or any(word.is_pattern for word in words):
            return NO_SCOPE
        if kind == "branches" and words[1].text == "push":
            return "program", f"git push {subject}"
    elif match.effect == match.entry.effect == "publish" and _is_plain_usage(match, words):
        return "program", match.name
    if match.effect in ("send", "unknown", "gate_settings") or any(word.is_pattern for word in words):
        return NO_SCOPE
    # If a word has an unknown part, `find_effect_scope` later rejects this scope, since placeholders are not printable.
    return "command", shlex.join(word.text for word in words)


def _is_plain_usage(match: Invocation, words: Sequence[Value]) -> bool:
    """Return whether a command is as plain as `gh pr create --fill`.

    All words must be known, no option may name a file, and each argument must be a number or match a pattern in the
    table.
    """
    if any(UNKNOWN in word.text for word in words):
        return False
    takes_value = {option.rstrip("=?"): "=" in option for option in match.entry.list_plain_options()}
    has_argument_pattern = (match.entry.arguments or "").startswith("/")
    name_length = len(match.name.split())
    texts = iter(word.text for word in words[name_length:])
    for text in texts:
        if not text.startswith("-"):
            if not has_argument_pattern and not text.isdigit():
                return False
        elif text.partition("=")[0] not in takes_value:
            return False
        elif takes_value.get(text):
            next(texts, None)  # skip the option's value
    return True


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
    is_service = url.port in _SERVICE_PORTS
    if not sends:
        if is_own_machine and not is_service:
            return [("fetch", url.text)]
        return [("fetch", url.host), ("unknown_target", plain_text)]
    if not is_own_machine:
        return [("send", url.host), ("unknown_target", plain_text)]
    # `curl -d x localhost:2375/...` controls Docker, while `curl -d x localhost:3000` calls the project's own code.
    return [("operate" if is_service else "run_code", url.text)]
