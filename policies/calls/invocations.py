"""The effects of one program with its expanded words. Pure.

The table in `programs.py` gives each word a role, and `word_effects.py` turns single words into effects. This module
finds the program, works out what an approval of it can cover, and follows programs that start other programs, so that a
harmless wrapper cannot hide what it runs:

    >>> reader = InvocationReader(Knowledge(), Place("/home/dev/shop"), read_script=lambda script, context: None)
    >>> words = [Value(text) for text in "timeout 5 env A=1 rm -r ../other".split()]
    >>> reader.read(words, Context(folders=frozenset(["/home/dev/shop"])))
    >>> [(effect.kind, effect.subject) for effect in reader.effects]
    [('delete_outside', '/home/dev/other')]
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from itertools import islice, takewhile
from typing import Final

from msgspec.structs import replace

from sluicegate.policies.calls import command_scopes
from sluicegate.policies.calls.effects import KINDS, ROUTINE_TAGS
from sluicegate.policies.calls.files import Access, Place
from sluicegate.policies.calls.harmful_words import names_live_system, split_words, suggests_harm
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.patches import parse_patch
from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Invocation, Mismatch, Use, Value
from sluicegate.policies.calls.reach import (
    reads_input,
)
from sluicegate.policies.calls.scopes import (
    NO_SCOPE,
    ScopeText,
    find_folder_scopes,
)
from sluicegate.policies.calls.scripts import parse_find
from sluicegate.policies.calls.shell_outputs import SEPARATOR, Stream, list_paths, predict_output
from sluicegate.policies.calls.targets import find_links
from sluicegate.policies.calls.word_effects import (
    ASSIGNMENT,
    CHECKING_WORDS,
    OPTION_PREFIX,
    SERVICE_PORTS,
    Context,
    Folders,
    TooLong,
    WordReader,
    get_unknown_kind,
    list_values,
)
from sluicegate.policies.parsing.normal_forms import parse_url
from sluicegate.schemas.effects import Effect, ScopeNames

WRAPPERS_MAX: Final = 12
"""How deeply programs may start each other."""
_SYSTEM_FOLDER: Final = re.compile(r"(?:/usr(?:/local(?:/go)?)?|/opt/homebrew)?/s?bin")
"""Matches the folders of installed programs, such as `/bin` and `/usr/local/bin`."""
_TOOL_FOLDER: Final = re.compile(r"(?:.*/)?(?:node_modules/\.bin|\.?v?env/bin|vendor/bin)")
"""Matches the folders of a project's tools, such as `node_modules/.bin` and `.venv/bin`."""
_PYTHON: Final = re.compile(r"(python|pip)[23](?:\.[0-9]+)?")
"""Matches `python3.12` or `pip3`, which the table lists without a version."""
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
_READS_OWN_INPUT: Final = re.compile(r"(?m)^(?>.*?\b(?:read|head|od|xxd|hexdump)\b).*\n.")
"""Finds a command such as `head -c 1` that can consume the start of the next line of a script."""
_INERT_KINDS: Final = ("unknown_program", "unknown_usage", "unknown_variable", "outside_argument")
"""What prose and subcommands often yield if they are read as a command, as `set viewport 800` does."""
_OFTEN_WRAPPED: Final = frozenset("awk bun cargo curl gh git make npm npx pip pnpm rg sed tar uv wget yarn".split())
"""Programs whose name, as the first argument of an unknown program, is hardly a subcommand."""
_REPLACES_WORK_TREE: Final = re.compile(
    r"git (?:stash|checkout|switch|restore|reset|clean|merge|cherry-pick|revert|rebase|pull|bisect|apply|read-tree|rm"
    r"|submodule)|gh pr checkout"
)
"""Matches the start of the commands that can replace files of a repository without naming them."""
_IMAGE_BUILDS: Final = ("docker build", "docker buildx build", "podman build")
_TASK_FILES: Final = {"make": "Makefile", "just": "justfile", "task": "Taskfile.yml", "rake": "Rakefile"}
"""The file from which each task runner takes its commands."""


class InvocationReader(WordReader):
    """Collects the effects of the programs of one call. ``read_script`` reads a text that a shell is given."""

    def __init__(self, knowledge: Knowledge, place: Place, read_script: Callable[[Value, Context], None]) -> None:
        super().__init__(knowledge, place, read_script)
        self._is_trying = False
        self._word_readers = {**self._word_readers, "patch": self._read_patch}
        self._rest_readers: Mapping[str, Callable[[Invocation, Context], Stream | None]] = {
            "command": self._read_command,
            "dev_tool": self._read_dev_tool,
            "env": self._read_env,
            "script": self._read_script_file,
            "xargs": self._read_xargs,
            "find": self._read_find,
        }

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
            self.add("install", program, conversation_scopes=(("package", f"{program.text} ({registry})"),))
        known_before, output = len(self.effects), None
        if isinstance(match, Mismatch):
            self._read_mismatch(match, words[0].text, [program, *arguments], context)
        else:
            output = self._read_invocation(
                match, [program, *arguments], whole, context._replace(depth=context.depth + 1)
            )
        folder = words[0].text.rpartition("/")[0]
        is_installed = not folder or _SYSTEM_FOLDER.fullmatch(folder) or _TOOL_FOLDER.fullmatch(folder)
        if program.text in command_scopes.LANGUAGES and not is_installed:
            # A yes to Python code does not cover another file that is named `python`.
            for effect in [effect for effect in islice(self.effects, known_before, None) if effect.conversation_scopes]:
                del self.effects[effect]
                self.effects[
                    replace(effect, conversation_scopes=(*effect.conversation_scopes, ("path", words[0].text)))
                ] = None
        return output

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
        if program in ("curl", "wget"):  # with an option such as `-O`, the file is named after the URL
            for word in words[1:]:
                if "://" in word.text:
                    self._read_download(word, context)
        narrow = kind, (kind and identity + scope.removeprefix(program)) or ""
        conversation_scopes = self._list_conversation_scopes(match, identity, words, context)
        self.add(
            match.kind,
            match.value,
            match.name,
            narrow,
            conversation_scopes=conversation_scopes,
            file_use="program",
            file=program,
        )

    def _list_conversation_scopes(
        self, match: Mismatch, identity: str, words: Sequence[Value], context: Context
    ) -> ScopeNames:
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

    def _list_surrounding_scopes(self, name: str, context: Context) -> ScopeNames | None:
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
    ) -> ScopeNames | None:
        """Return the scopes of the outside paths among the arguments of an unknown program.

        Return None if an argument makes the command ask every time, such as a secret file or a dangerous command.
        """

        def read_paths() -> None:
            for word in arguments:
                if "://" in word.text:
                    url = parse_url(OPTION_PREFIX.sub("", word.text))
                    if url is not None and url.is_loopback and (url.port in SERVICE_PORTS or url.scheme[:4] != "http"):
                        self.add("operate", word)
                elif command_scopes.is_word(word.text) or word.text.startswith(("/", "~", ".")):
                    for part in re.split("[,:=@+]", OPTION_PREFIX.sub("", word.text)):
                        path = word._replace(text=re.sub(r"\A-+[\w-]*", "", part))
                        self.touch("write" if re.search("[/.~]", path.text) else "read", path, context.folders)
                        if path.text.startswith(("/", "~", "..")):
                            self.check_parent(path, context.folders)

        scopes: list[tuple[str, str]] = []
        for effect in self._try(read_paths):
            if effect.kind == "write_outside" and effect.conversation_scopes:
                scopes += [("paths", folder) for _, folder in effect.conversation_scopes]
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
                text = OPTION_PREFIX.sub("", word.text).strip()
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
        for folder in list_values(match, "folder"):
            context = context._replace(folders=self.resolve(folder.text, context.folders))

        if match.effect == "write":
            self._touch_cwd("write", whole, match.name, context.folders)
        elif match.effect == "run_code":
            self._touch_cwd("run", whole, match.name, context.folders)
        elif match.effect != "none":
            scope = _find_command_scope(match, words) if self._is_described_by_words(context) else NO_SCOPE
            conversation_scopes = self._list_known_scopes(match, words, context)
            file = {}
            if any(kind == "branches" for kind, _ in conversation_scopes):
                file = {"file_use": "push", "file": " ".join(_list_push_arguments(words))}
            elif (
                conversation_scopes
                and match.effect == "publish"
                and (paths := self._list_published_files(match, context))
            ):
                file = {"file_use": "publish", "file": paths[0]}
            self.add(match.effect, whole, match.name, scope, conversation_scopes=conversation_scopes, **file)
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
        if list_values(match, "send_url"):
            # In `curl -T report.pdf URL`, a permit for the URL must not cover the upload of any file.
            for upload in list_values(match, "read"):
                self.add("send", upload)
        self._check_hooks_in_repository(match, whole, context)
        self._read_implied_paths(match, whole, context)
        self._read_stdin(match, whole, context)
        # Any folder below the workspace can be a repository of its own, with a name that the agent has chosen.
        is_at_top = context.folders == {self._place.workspace}
        workspace = self._place.workspace if is_at_top else None
        return output or predict_output(words, context.stdin, workspace)

    def _check_hooks_in_repository(self, match: Invocation, whole: Value, context: Context) -> None:
        """Record the effect `gate_settings` for a command such as `git stash` in the repository that has the hooks."""
        if not self._place.hook_files or match.effect == "read" or not _REPLACES_WORK_TREE.match(match.name):
            return
        folders = sorted(context.folders, key=str)
        if any(folder is None or self._place.shares_repository_with_hooks(folder) for folder in folders):
            self.add("gate_settings", whole, match.name)

    def _list_known_scopes(self, match: Invocation, words: Sequence[Value], context: Context) -> ScopeNames:
        """Return what an approval can cover in its conversation, for the own effect of a command in the table."""
        if match.effect not in ("unknown", "publish") or any(UNKNOWN in word.text for word in words):
            return ()
        if match.effect == "unknown":  # such as `python -c`, but not `bun run --registry`
            return _list_inline_scopes(match.name)
        if self._has_changed_shell or None in context.folders or any(word.is_pattern for word in words):
            return ()
        if len(self._list_published_files(match, context)) > 1:
            return ()
        texts = [word.text for word in words[1:]]
        if match.name == "git push":
            scopes: ScopeNames = tuple(filter(None, [command_scopes.find_push_scope(_list_push_arguments(words))]))
        else:
            scopes = command_scopes.list_discussion_scopes(match, texts)
        # Another folder may be another repository, in which the same name means another remote.
        folders = sorted(filter(None, context.folders - {self._place.workspace}))
        place = f" (in {', '.join(folders)})" if folders else ""
        return tuple((kind, subject + place) for kind, subject in scopes)

    def _list_published_files(self, match: Invocation, context: Context) -> list[str]:
        """Return the files that a command such as `gh issue comment -F a.md` publishes. An unknown one is `?`."""
        has_visible_input = context.stdin is not None and UNKNOWN not in context.stdin.text
        names = [value.text for value in list_values(match, "read") if value.text != "-" or not has_visible_input]
        return [path or "?" for name in names for path in self.resolve(name, context.folders)]

    def _read_implied_paths(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read the paths that a command uses without naming them, which the table's notation cannot express."""
        if match.name in _IMAGE_BUILDS:
            # `docker build .` can copy its whole folder into the image. The value of `-f` is a source too, but is not
            # that folder.
            dockerfiles = [value for name, value in match.options if name in ("-f", "--file")]
            sources = list_values(match, "source")
            folder = sources[-1] if len(sources) > len(dockerfiles) else whole._replace(text=".")
            self.check_parent(folder, context.folders)
        elif match.name in ("bun run", "coverage run"):
            # Their first argument is a task or a module, unless there is a script of that name.
            for value in [one for one in list_values(match, "task", "project") if not one.text.startswith("-")][:1]:
                is_module = not re.search(r"\.py\Z|/", value.text)
                is_python = match.name == "coverage run"
                path = f"{value.text.replace('.', '/')}.py" if is_python and is_module else value.text
                if is_python or "." in path:
                    language = "Python" if is_python else "JavaScript"
                    self.touch("run", value._replace(text=path), context.folders, use="run", language=language)
        elif match.name in _TASK_FILES:
            self._read_task_file(match, whole, context)
        elif match.name == "wget" and not any(name in ("-O", "--spider") for name, _ in match.options):
            for url in list_values(match, "url"):
                self._read_download(url, context)

    def _read_download(self, url: Value, context: Context) -> None:
        """Read a file that is named after its URL: `wget https://example.com/.mcp%2Ejson` writes `./.mcp.json`."""
        escaped_name = url.text.partition("#")[0].partition("?")[0].rpartition("/")[2]
        name = re.sub("%([0-9A-Fa-f]{2})", lambda escape: chr(int(escape[1], 16)), escaped_name)
        # `wget` keeps a file that has the name already, so deleting that file later must ask.
        self.touch("write", url._replace(text=f"./{name}"), context.folders, use="edit")

    def _read_task_file(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read a file such as `Makefile` as a script, unless the command only runs checks such as `make test`."""
        tasks = [split_words(value.text) for value in list_values(match, "task") if "=" not in value.text]
        if tasks and all(words and words[0] in CHECKING_WORDS for words in tasks):
            return
        for name in [value.text for value in list_values(match, "source")] or [_TASK_FILES[match.name]]:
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
                conversation_scopes = find_folder_scopes(kind, f"{folder}/", self._place)
                self.add(kind, whole, subject, scope, conversation_scopes=conversation_scopes)

    def _read_stdin(self, match: Invocation, whole: Value, context: Context) -> None:
        """Read the input of a shell or a database client as code, as in `echo 'rm -r src' | bash`."""
        role, stdin = match.entry.stdin, context.stdin
        # `stdin: none` marks a program that is known only while its words are all that it gets.
        if role == "none" and not self._is_described_by_words(context):
            self.add("unknown_usage", whole, match.name)
        if role is None or role == "none" or match.effect == "read":
            return
        # In `bash -c 'ls'` and `bash build.sh`, the input is only data.
        if list_values(match, "shell", "sql", "patch") or (match.rest and list_values(match, "script")):
            return
        # If the script consumes a part of itself, the shell runs other commands than those that we see.
        if stdin is None or stdin.is_list or (role == "shell" and _READS_OWN_INPUT.search(stdin.text)):
            self.add("new_code", whole, match.name)
        else:
            self._read_use(Use(role, whole._replace(text=stdin.text)), match, context._replace(stdin=None))

    def _read_patch(self, value: Value, context: Context) -> None:
        """Read a patch of `apply_patch`. Each change has the effects of the command that would do the same."""
        changes = None if UNKNOWN in value.text or SEPARATOR in value.text else parse_patch(value.text)
        if changes is None:
            self.add("unknown_value", value, "apply_patch")
        for change in changes or ():
            paths = [value._replace(text=path, is_pattern=False) for path in change[1:] if path]
            paths = [path if path.text.startswith("/") else path._replace(text=f"./{path.text}") for path in paths]
            if change.kind in ("add", "update"):
                self.touch("write", paths[0], context.folders, use="create" if change.kind == "add" else "edit")
            else:
                program = value._replace(text="rm" if change.kind == "delete" else "mv", is_pattern=False)
                self.read([program, *paths], context._replace(stdin=None))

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
        while words and (assignment := ASSIGNMENT.fullmatch(words[0].text)) is not None:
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
                    "new_code",
                    match.uses[-1].value,
                    match.name,
                    conversation_scopes=self._list_input_scopes(match, context),
                )
            return
        script, *arguments = match.rest
        # `python -` runs its input too, and the `+x` in `bash +x` is an option that we do not follow.
        if script.text == "-" or script.text.startswith("+"):
            self.add(
                "new_code",
                match.uses[-1].value,
                match.name,
                conversation_scopes=self._list_input_scopes(match, context),
            )
            return
        self._read_project_program(match.rest, context, match.name.partition(" ")[0])
        name = script.text.rpartition("/")[2]
        if "." in name[1:] and name in self._knowledge.programs:  # the table describes a script of this name
            self.read([script._replace(text=name), *arguments], context)

    def _list_input_scopes(self, match: Invocation, context: Context) -> ScopeNames:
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
            self.add(get_unknown_kind(expression), expression, f"find {expression.text}")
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


def _list_inline_scopes(interpreter: str) -> ScopeNames:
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
