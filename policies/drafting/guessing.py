"""Guess what tools do from their definitions, which have the format of MCP's `tools/list`. Pure.

    >>> tools = [{"name": "list_issues"}, {"name": "delete_repo", "annotations": {"readOnlyHint": True}}]
    >>> for guess in guess_effects("github", tools):
    ...     print(guess.topic, guess.effect, "-", guess.reason)
    job.github.list_issues read - Guess: its name says `list`
    job.github.delete_repo delete - The server calls it read-only, but its name says `delete`

A first guess comes from the words in the tool's name and from the server's hints. A tool that nothing speaks for counts
as writing, so its calls wait for a person. The names of the arguments then refine the guess. For example, a tool `run`
with an argument `command` seems to be a shell, so the gate can read each command and allow the harmless ones.

A server's claims are untrusted. The reason of a guess therefore quotes only words from the tables in this module.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from sluicegate.files.names import is_result_tool, tool_topic
from sluicegate.policies.calls.harmful_words import split_words
from sluicegate.policies.calls.messages import find_message_fields

REASON_SENDS_OUT: Final = "Its arguments go to the outside"
REASON_RUNS_COMMAND: Final = "It runs a command, which could do anything"
REASON_UNREVIEWED: Final = "Its output reaches the model without a full review"
EVERYDAY_TAGS: Final = ("read", "write", "fetch", "clean_up", "run_code")
STRICT_TAGS: Final = ("read", "write", "fetch")

# The words to look for in the names of tools and their arguments, in lower case.
_DELETES: Final = frozenset(
    "clean clear del delete destroy drop erase kill nuke prune purge remove reset revoke rm rmdir terminate truncate "
    "unlink wipe".split()
)
_WRITES: Final = frozenset(
    "add append apply approve bash buy cancel charge checkout close copy create deploy disable edit enable eval exec "
    "execute grant insert install invite kick mkdir modify move overwrite pay publish push put rename replace restart "
    "save send set shell shutdown start stop submit update upload upsert write".split()
)
_ALSO_NOUNS: Final = frozenset("commit merge patch post refund run transfer".split())
"""These count as writes, unless the name begins with a read verb, as `get_commit` does."""
_READS: Final = frozenset("describe find get list lookup read retrieve search show view".split())
_REPORTS: Final = frozenset("count details history info logs stats status summary total".split())
"""A name that ends in one of these nouns, such as `order_status`, may read although it has no verb."""
_MAY_CHANGE: Final = frozenset(
    "abort accept ack acknowledge activate adjust alter amend apply archive assign attach authorize ban bind "
    "block book broadcast build bump call change choose claim clone commit compact complete configure confirm "
    "connect consume convert cut decline decrement demote dequeue detach discard dismiss dispatch do download "
    "drain dump duplicate empty enqueue enroll evict expire export extend fill finish fix flag flush follow "
    "force fork format forward freeze generate give hide import increment init invoke join launch leave like "
    "link load lock login logout make manage mark migrate mount mute new notify open pause pin place pop "
    "populate print promote provision purchase rebase reboot record redeem refresh register reindex reject "
    "reload reopen reorder repair reply report request resolve restore resume retry return revert roll "
    "rollback rotate scale schedule seed sell share shuffle sign snooze sort star store subscribe suspend "
    "swap switch sync take toggle touch track trash trigger trim undo upgrade use verify void vote watch "
    "withdraw".split()
)
"""More words that suggest a change, as in `mark_read`. Many are nouns too, so a leading read verb overrules them."""
_NEVER_NOUNS: Final = frozenset(
    "demote dequeue drain enqueue evict expire expunge failover flush pop promote rebuild reindex rotate subscribe "
    "trim unsubscribe".split()
)
"""At the start or the end of a name, these are its verb. In `list_pop`, the word `list` is then a noun."""
_MAY_BE_SECRET: Final = frozenset(
    "auth cert certificate clipboard config configuration connection kv mfa parameter seed ssh variable variables "
    "vault wallet".split()
)
"""Words that suggest a secret, as in `vault_read`. A leading read verb overrules them too."""
_CHANGE_ARGUMENTS: Final = frozenset(
    "action actions args arguments argv body code content data flags method op operation payload statement uri value "
    "values".split()
)
"""With such an argument, `todo_list` may change the list, and `resource_read` may read any file."""
_ID_ENDINGS: Final = frozenset("id ids path namespace repo owner project limit".split())
_SECRETS: Final = frozenset(
    "apikey apikeys cookie cookies credential credentials creds env environment jwt key keychain keys kubeconfig "
    "mnemonic otp passphrase password passwords secret secrets token tokens totp".split()
)
_KUBERNETES: Final = re.compile("k8s|kube|openshift")
_KIND_ARGUMENTS: Final = frozenset("kind plural resource resource_kind resource_type resources type".split())
_ORDINARY_KINDS: Final = tuple(
    spelling
    for kind in """ConfigMap CronJob DaemonSet Deployment Event Ingress Job Namespace Node PersistentVolume
        PersistentVolumeClaim Pod ReplicaSet Service StatefulSet""".split()
    for spelling in (kind, kind.lower(), kind.lower() + ("es" if kind.endswith("s") else "s"))
)
"""The Kubernetes objects that a tool may read without a person. `Secret` has too many spellings to exclude it."""
_COMMAND_ARGUMENTS: Final = frozenset(
    "bash_command cmd cmd_line cmdline command command_line commandline commands shell_cmd shell_command".split()
)
_CODE_ARGUMENTS: Final = _COMMAND_ARGUMENTS | {"script", "sql"}
_LOOKS_UP: Final = frozenset("browse cat fetch glob grep ls query stat".split())
_CODE_RUNNING_WORDS: Final = frozenset(
    "bash build cmd command compile eval exec lint powershell pytest python sh shell terminal test tests zsh".split()
)
_SHELL_ARGUMENTS: Final = frozenset("argv cmd code command commands script".split())
_SHELLS: Final = frozenset("bash sh shell zsh".split())
_RUNS_SHELL: Final = _SHELLS | frozenset("terminal run execute exec process".split())
_SCRIPT_ARGUMENTS: Final = frozenset("code input script".split())
"""These hold a shell command only if the tool's name says nothing but that it runs a shell, as in `run_bash_script`."""
_OTHER_INTERPRETERS: Final = frozenset(
    "powershell pwsh windows ssh remote adb redis mongo mongodb docker container pod kubectl kubernetes python node "
    "javascript applescript sql sudo root admin".split()
)
_HARMLESS_SHELL_ARGUMENTS: Final = frozenset(
    "description explanation reason timeout timeout_ms timeout_sec background".split()
)
_HARMLESS_SQL_ARGUMENTS: Final = _HARMLESS_SHELL_ARGUMENTS | frozenset(
    "database database_name db schema project project_id branch_id connection connection_id params parameters "
    "bindings values args format".split()
)
_DIALECTS: Final = {
    **{name: name for name in "postgres mysql sqlite clickhouse bigquery snowflake".split()},
    **dict.fromkeys("postgresql pg supabase neon".split(), "postgres"),
    "mariadb": "mysql",
}
_PATHS: Final = frozenset(
    "path paths file_path file_paths filepath repo_path directory dir source destination notebook_path".split()
)
_PATH_ENDINGS: Final = frozenset("path paths file files filepath dir directory".split())
_DESTINATIONS: Final = frozenset("dest destination folder filename".split())
_NESTING_MAX: Final = 3
_WRITES_FILES: Final = frozenset("append copy create edit mkdir move overwrite rename replace save write".split())
_HARMLESS_FILE_ARGUMENTS: Final = frozenset(
    "content contents text edits dry_run mode encoding recursive old_string new_string old_text new_text old_str "
    "new_str replace_all expected_replacements".split()
)
_LOCAL_GIT: Final = (["git", "add"], ["git", "commit"], ["git", "create", "branch"])
_URLS: Final = frozenset("url urls link href endpoint webhook_url".split())
_LOCATION_ENDINGS: Final = frozenset("address uri site website source target location page resource".split())
_FETCHES: Final = frozenset("browse crawl fetch get navigate open read scrape visit".split())
_REQUEST_BODY_ARGUMENTS: Final = frozenset("method body data payload headers json content form script actions".split())
_ADDRESSES: Final = frozenset("cc bcc email emails email_address user_email participants attendees invitees".split())
_RECIPIENT_ARGUMENTS: Final = frozenset("to recipient recipients channel channel_id chat_id phone phone_number".split())
_MESSAGE_TEXT_ARGUMENTS: Final = frozenset(
    "subject body html_body text content message html markdown summary title description location caption".split()
)
"""Arguments with text that the recipient reads. An address in such a text does not add a recipient."""
_SENDS: Final = frozenset("send post reply forward message mail email event".split())
_PAYMENTS: Final = frozenset("amount price total iban payee".split())
_LOOKS_AT_PAGE: Final = frozenset("close emulate_media hover navigate_back resize tabs".split())
"""Tools of a browser that change only what it shows."""
_NO_TEXT: Final = ("integer", "number", "boolean")
_HINTS: Final = ("readOnlyHint", "destructiveHint", "idempotentHint", "openWorldHint")
_TAGS: Final = {"read": ("read",), "write": ("write",), "delete": ("delete", "write")}
_SAFE_NAME: Final = re.compile(r"[A-Za-z_][\w-]{0,60}", re.ASCII)

Access = Literal["read", "write", "delete"]


class Guess(NamedTuple):
    """What a tool seems to do, and why we think so. It runs without a person if it reads, or has ``allowed_tags``."""

    topic: str
    effect: Access
    reason: str
    tool: Mapping[str, Any]
    allowed_tags: Sequence[str] | None = None
    """If set, a call runs without approval only if it has no other tags than these."""
    effects: Mapping[str, Any] = {}
    targets: Mapping[str, Any] = {}
    """``effects`` and ``targets`` have the same form as in `actions.yaml`."""
    allowed_values: Mapping[str, Sequence[str]] = {}
    """The values that some arguments may have in an allowed call. An argument without any must be absent."""

    @property
    def can_run(self) -> bool:
        """Whether some calls run without a person."""
        return self.effect == "read" or self.allowed_tags is not None

    @property
    def outbound(self) -> Sequence[str]:
        """The arguments whose text the tool sends to people."""
        return find_message_fields(self.topic.removeprefix("job."), _get_object(self.tool, "inputSchema"))

    @property
    def may_be_remembered(self) -> bool:
        """Whether a reviewer may give a permit for a call.

        That is not offered for a tool that deletes, touches secrets, or runs a command that the gate does not parse.
        """
        return self.effect != "delete" and "secrets" not in self.tags and self.reason != REASON_RUNS_COMMAND

    @property
    def tags(self) -> Sequence[str]:
        """The tags that every call gets. A shell or SQL tool has none, because the gate derives them from each call."""
        kinds = {kind if isinstance(kind, str) else kind["kind"] for kind in self.effects.values()}
        return () if self.can_run and not kinds.isdisjoint(("shell", "sql")) else _TAGS[self.effect]


def guess_effects(server: str, tools: Iterable[Mapping[str, Any] | Guess]) -> list[Guess]:
    """Return one guess per topic. A tool has a `name`, and may have `description`, `inputSchema`, `annotations`."""
    by_topic: dict[str, Guess] = {}
    for tool in tools:
        if isinstance(tool, Guess):  # a built-in entry
            by_topic[tool.topic] = tool
            continue
        topic = tool_topic(server, tool["name"])
        shared = Guess(topic, "delete", "Several tools have this topic", {})
        by_topic[topic] = shared if topic in by_topic else _ToolGuesser(server, topic, tool).guess()
    return list(by_topic.values())


def _get_object(mapping: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    return value if isinstance(value := mapping.get(name), dict) else {}


def get_hints(tool: Mapping[str, Any]) -> dict[str, bool]:
    """Return what a server claims about a tool."""
    tool_hints = _get_object(tool, "annotations")
    return {name: tool_hints[name] for name in _HINTS if isinstance(tool_hints.get(name), bool)}


def _iter_text_arguments(schema: Mapping[str, Any], prefix: str = "", depth: int = 1) -> Iterator[tuple[str, str]]:
    """Yield the path of each argument that may be a text or a list of texts, and the last word of its name."""
    for name in filter(_SAFE_NAME.fullmatch, properties := _get_object(schema, "properties")):
        own = _get_object(properties, name)
        inner = _get_object(own, "items") or own
        if "properties" in inner and depth < _NESTING_MAX:
            yield from _iter_text_arguments(inner, f"{prefix}{name}{'' if inner is own else '[*]'}.", depth + 1)
        elif inner.get("type") not in _NO_TEXT:
            yield prefix + name, "".join(split_words(name)[-1:])


class _ToolGuesser:
    """Guesses what one tool does: first from its name and hints, then from the names of its arguments.

    Each `_as_` method tries one kind of tool. It returns a refined guess, or None if the tool is not of that kind.
    """

    def __init__(self, server: str, topic: str, tool: Mapping[str, Any]) -> None:
        self._topic, self._tool, self._hints = topic, tool, get_hints(tool)
        self._words, self._server_words = split_words(tool["name"]), split_words(server)
        schema = _get_object(tool, "inputSchema")
        self._properties = _get_object(schema, "properties")
        required = schema.get("required")
        self._required = [name for name in self._properties if isinstance(required, list) and name in required]
        self._spelled = {name: "_".join(split_words(name)) for name in self._properties}
        """Each argument's name as the tables spell it."""
        self._endings = dict(_iter_text_arguments(schema))

    def _find(self, names: Iterable[str]) -> list[str]:
        """Return the tool's arguments whose names, converted to snake case, are among ``names``."""
        return [name for name, spelled in self._spelled.items() if spelled in names]

    def _find_by_ending(self, endings: Iterable[str]) -> list[str]:
        """Return the paths of arguments such as `output_path`, also inside objects."""
        return [path for path, ending in self._endings.items() if ending in endings]

    def _declare(self, names: Iterable[str], kind: str, **more: str) -> dict[str, Any]:
        """Return entries of `effects` or `targets` for these arguments, in the short form where that is enough."""
        entries: dict[str, Any] = {}
        for name in names:
            optional = {} if name in self._required else {"optional": True}
            entries[name] = {"kind": kind, **more, **optional} if more or optional else kind
        return entries

    def guess(self) -> Guess:
        guess = Guess(self._topic, *self._guess_by_name(), self._tool)
        is_named_plainly = self._tool["name"].isascii() and all(map(_SAFE_NAME.fullmatch, self._properties))
        if not is_named_plainly and guess.effect == "read":  # no rule could name that argument to check it
            return guess._replace(effect="write", reason="The name of an argument has unusual signs")
        if not is_named_plainly or not _DELETES.isdisjoint(self._words):
            return guess
        kinds = self._as_shell, self._as_sql, self._as_file_change, self._as_download, self._as_message
        for refine in (*kinds, self._as_reading):
            if (refined := refine(guess)) is not None:
                return refined
        return guess._replace(targets=self._list_targets())

    def _guess_by_name(self) -> tuple[Access, str]:
        hints, name, words = self._hints, self._tool["name"], self._words
        # The first word may name the server, as in `slack_get_users`.
        verbs = words[:2] if words[:1] and words[0] in (*self._server_words, "api", "browser", "git") else words[:1]
        is_joined = not {"and", "or", "then"}.isdisjoint(words)
        writes = _WRITES if _READS.intersection(words[:2]) and not is_joined else _WRITES | _ALSO_NOUNS
        prefix = "The server calls it read-only, but its" if hints.get("readOnlyHint") else "Its"
        if matched := _DELETES.intersection(words):
            return "delete", f"{prefix} name says `{min(matched)}`"
        if hints.get("destructiveHint"):
            return "delete", "The server says that it can destroy data"
        if matched := (writes | _SECRETS).intersection(words):
            return "write", f"{prefix} name says `{min(matched)}`"
        if matched := _CODE_ARGUMENTS.intersection(self._spelled.values()):
            return "write", f"{prefix} argument `{min(matched)}` could do anything"
        if not name.isascii():
            return "write", f"{prefix} name has unusual letters"
        if is_result_tool(name):
            return "read", "Sluicegate's own tool, which fetches the result of a call"
        if hints.get("readOnlyHint"):
            return "read", "The server says that it only reads"
        matched = _READS.intersection(verbs) or self._find_later_read_words()
        if words and (words[-1] in _NEVER_NOUNS or words[0] in _NEVER_NOUNS):
            matched = frozenset()
        if "readOnlyHint" not in hints and not is_joined and matched:
            return "read", f"Guess: its name says `{min(matched)}`"
        return "write", "The server does not say that it only reads"

    def _may_change(self) -> bool:
        """Return whether a word of the name suggests a change, also after a prefix, as in `unpin` or `resend`."""
        words = re.sub(r"\bpull request\b", "", " ".join(self._words)).split()
        stems = [re.sub("^(?:un|re|de)", "", word) for word in words]
        return not (_MAY_CHANGE | _WRITES | _ALSO_NOUNS | _DELETES).isdisjoint(words + stems)

    def _find_later_read_words(self) -> frozenset[str]:
        """Return the words that make `products_list` or `cart_total` a read, if nothing else raises a doubt.

        Such a word is weaker evidence than a leading verb, because it may be the object of a verb: `share_list`.
        """
        words = self._words
        if self._may_change() or _MAY_BE_SECRET.intersection(words + self._server_words):
            return frozenset()
        argument_words = {word for name in self._properties for word in split_words(name)}
        if self._find(_CHANGE_ARGUMENTS) or argument_words & (_DELETES | {"mark", "new", "save", "set", "update"}):
            return frozenset()
        if self._find(("query",)) and {"find", "list", "search"}.isdisjoint(words):
            return frozenset()  # the query of `database_read` may be a statement
        # `order_status(order_id)` can only read, but `order_status(order_id, status)` may set the status.
        has_only_ids = all(spelled.rpartition("_")[2] in _ID_ENDINGS for spelled in self._spelled.values())
        return _READS.intersection(words) or _REPORTS.intersection(words[-1:] if has_only_ids else ())

    def _as_shell(self, guess: Guess) -> Guess | None:
        is_only_shell = _SHELLS.intersection(self._words) and {*self._words} <= (
            _RUNS_SHELL | _SCRIPT_ARGUMENTS | {"command", "tool"}
        )
        commands = self._find(_COMMAND_ARGUMENTS) or self._find(_SCRIPT_ARGUMENTS if is_only_shell else ())
        others = [name for name in self._properties if name not in (*commands, *self._find(_HARMLESS_SHELL_ARGUMENTS))]
        is_shell = _RUNS_SHELL.intersection(self._words) and _OTHER_INTERPRETERS.isdisjoint(
            self._words + self._server_words
        )
        if len(commands) != 1 or not is_shell or {*others} & {*self._required}:
            return None
        return guess._replace(
            effect="write",
            reason="Guess: a shell command that only reads, writes in the workspace or runs the project's code",
            allowed_tags=EVERYDAY_TAGS,
            effects={commands[0]: "shell"},
            allowed_values=dict.fromkeys(others, ()),  # a folder or more words would change what the command means
        )

    def _as_sql(self, guess: Guess) -> Guess | None:
        description = self._tool.get("description")
        words = [
            *self._server_words,
            *self._words,
            *(description.lower().split() if isinstance(description, str) else ()),
        ]
        dialect = next((_DIALECTS[word] for word in words if word in _DIALECTS), None)
        is_query = not {"query", "execute"}.isdisjoint(self._words)
        is_database = "sql" in words or (is_query and (dialect is not None or self._find(("database",))))
        names = self._find(("sql", "sql_query", *(("query", "statement") if is_database else ())))
        others = [name for name in self._properties if name not in (*names, *self._find(_HARMLESS_SQL_ARGUMENTS))]
        others = [*filter(self._may_hold_text, others)]  # they could be more SQL, or a file to write
        if (
            len(names) != 1
            or {*others} & {*self._required}
            or self._find(_CODE_ARGUMENTS - {"sql"})
            or not (_WRITES - {"execute", "exec"}).isdisjoint(self._words)
        ):
            return None
        effects = self._declare(names, "sql", **({} if dialect is None else {"dialect": dialect}))
        return guess._replace(
            effect="write",
            reason="Guess: SQL that only reads",
            allowed_tags=("read",),
            effects=effects,
            allowed_values=dict.fromkeys(others, ()),
        )

    def _as_file_change(self, guess: Guess) -> Guess | None:
        paths = self._find(_PATHS)
        has_only_known_arguments = len(paths + self._find(_HARMLESS_FILE_ARGUMENTS)) == len(self._properties)
        is_file_tool = _WRITES_FILES.intersection(self._words) and has_only_known_arguments
        is_local_git = self._words in _LOCAL_GIT and paths == ["repo_path"]
        if not paths or not (is_file_tool or is_local_git):
            return None
        effects = self._declare(paths, "write_path")
        effects |= self._declare(self._find(("source",)), "search_path" if "copy" in self._words else "move_path")
        if self._words in _LOCAL_GIT:
            effects |= self._declare(self._find(("files",)), "read_path")
        reason = "Guess: it changes an ordinary file of the workspace"
        return guess._replace(effect="write", reason=reason, allowed_tags=("read", "write"), effects=effects)

    def _as_download(self, guess: Guess) -> Guess | None:
        urls = self._find_by_ending(_URLS)
        paths = self._find_by_ending(_PATH_ENDINGS | _DESTINATIONS)
        other_words = {*self._words} - {"download"}
        if "download" not in self._words or guess.effect == "delete" or len(paths) != 1:
            return None
        if other_words & (_WRITES | _ALSO_NOUNS | _MAY_CHANGE | _SECRETS | {"and", "then"}):
            return None
        others = [name for name in self._properties if name not in (*urls, *paths)]
        if not urls or {*others} & {*self._required}:
            return None
        return guess._replace(
            effect="write",
            reason="Guess: it saves a file from a known host in the workspace",
            allowed_tags=("read", "write", "fetch"),
            # Neither is optional: without them, the gate could not tell what is fetched, or where it is saved.
            effects=dict.fromkeys(urls, "fetch_url") | {paths[0]: "write_path"},
            allowed_values=dict.fromkeys(others, ()),  # headers or a body would make it a send
        )

    def _list_targets(self) -> dict[str, Any]:
        kinds = {
            **dict.fromkeys(_RECIPIENT_ARGUMENTS, "text"),
            **dict.fromkeys(_ADDRESSES, "email"),
            **dict.fromkeys(_URLS, "url"),
        }
        if self._find(("cc", "bcc")) or not {"mail", "email"}.isdisjoint(self._words):
            kinds |= dict.fromkeys(("to", "recipient", "recipients"), "email")
        named = {name: kinds[spelled] for name, spelled in self._spelled.items() if spelled in kinds}
        # In a list of objects such as `attendees: [{email, name}]`, the addresses are searched for.
        named |= {name: "links_and_emails" for name in named if named[name] == "email" and name not in self._endings}
        return {name: self._declare([name], kind)[name] for name, kind in named.items()}

    def _as_message(self, guess: Guess) -> Guess | None:
        targets = self._list_targets()
        other_write_verbs = _WRITES.intersection(self._words) - {"send", "create"}
        if guess.effect != "write" or not targets or other_write_verbs or _SENDS.isdisjoint(self._words):
            return None
        if self._find(_PAYMENTS | _CODE_ARGUMENTS):
            return None
        if not all(name in targets or self._may_hold_text(name) for name in self._required):
            return None  # a required argument that is not text could be an amount
        is_addressed = "event" in self._words or not targets.keys().isdisjoint(self._required)
        if not is_addressed or not {"reply", "forward"}.isdisjoint(self._words) or not _SECRETS.isdisjoint(self._words):
            return None  # its real recipients may come from an earlier message
        attached = [name for name, spelled in self._spelled.items() if re.search("attach|file|path", spelled)]
        # An argument that is not recognised could name more recipients.
        links = {
            name: "links" if spelled in _MESSAGE_TEXT_ARGUMENTS else "links_and_emails"
            for name, spelled in self._spelled.items()
            if name not in targets and self._may_hold_text(name)
        }
        reason = "Guess: it sends only to known targets, and has no unknown link"
        return guess._replace(
            reason=reason, allowed_tags=("write",), targets=targets | links, allowed_values=dict.fromkeys(attached, ())
        )

    def _may_hold_text(self, name: str) -> bool:
        return _get_object(self._properties, name).get("type") not in _NO_TEXT

    def _as_reading(self, guess: Guess) -> Guess | None:
        urls = self._find_by_ending(_URLS)
        words = self._words
        is_browser = words[:1] == ["browser"]
        can_send_content = bool(self._find(_REQUEST_BODY_ARGUMENTS | _CODE_ARGUMENTS))
        only_fetches = not can_send_content and (_WRITES | _SECRETS).isdisjoint(words)
        if is_browser and "_".join(words[1:]) in _LOOKS_AT_PAGE:
            guess = guess._replace(effect="read", reason="Guess: it changes only what the browser shows")
        elif (
            urls
            and only_fetches
            and (guess.effect != "delete" or is_browser)
            and (guess.effect == "read" or _FETCHES.intersection(words[:2]))
        ):
            guess = guess._replace(effect="read", reason="Guess: it reads from a known host")
        elif guess.effect == "read" and urls:
            return guess._replace(effect="write", reason=REASON_SENDS_OUT, targets=self._list_targets())
        if guess.effect != "read":
            return None
        if _KUBERNETES.search(self._topic) and not {"config", "configuration"}.isdisjoint(words):
            return guess._replace(effect="write", reason="A cluster's configuration may contain credentials")
        guess = guess._replace(allowed_values={} if is_browser else self._list_reading_values())
        searches = not {"search", "grep"}.isdisjoint(words)
        effects = self._declare(self._find_by_ending(_PATH_ENDINGS), "search_path" if searches else "read_path")
        effects |= self._declare(urls, "fetch_url")
        effects |= self._declare(self._find(("filename", "file_name")), "write_path" if is_browser else "read_path")
        # A tool that reaches the outside could be sent anywhere by an argument of any name.
        others = [name for name in self._properties if name not in (*effects, *self._find(("q", "query", "text")))]
        reaches_out = self._hints.get("openWorldHint") is not False and not is_browser
        if "openWorldHint" not in self._hints:  # a repository may be called `socket.io`
            others = [name for name in others if self._endings.get(name) in _LOCATION_ENDINGS]
        targets = {name: "links" for name in others if reaches_out and self._may_hold_text(name)}
        targets |= self._declare(self._find(("host", "hostname", "domain")), "url")
        allowed = ("read", "fetch", "write") if is_browser else ("read", "fetch")
        is_checked = effects or targets or guess.allowed_values
        return guess._replace(allowed_tags=allowed if is_checked else None, effects=effects, targets=targets)

    def _list_reading_values(self) -> dict[str, Sequence[str]]:
        """Return the harmless values of the arguments with which a reading tool could change or reveal something."""
        # With `is_url`, a tool fetches its path from any host.
        values: dict[str, Sequence[str]] = dict.fromkeys(self._find(("is_url",)), ())
        is_kubernetes = _KUBERNETES.search(self._topic) or self._find(("api_version", "namespace"))
        if is_kubernetes and "explain" not in self._words:
            values |= dict.fromkeys(self._find(_KIND_ARGUMENTS), _ORDINARY_KINDS)
        for name in self._find(("action", "operation")):
            choices = _get_object(self._properties, name).get("enum")
            if isinstance(choices, list) and (_WRITES | _DELETES | _MAY_CHANGE).intersection(split_words(str(choices))):
                values[name] = [verb for verb in sorted(_READS) if verb in choices]
        return values


def can_fail_by_input(guess: Guess) -> bool:
    """Return whether a tool runs code or seems to read, so that a failure need not be the agent's error.

    A failing test and a missing file are such failures. The answer only sets `failures_count: false` and allows no
    call, so a rough guess is safe.
    """
    if guess.reason in (REASON_SENDS_OUT, REASON_RUNS_COMMAND, REASON_UNREVIEWED) or not guess.tags:
        return True
    words = split_words(guess.tool.get("name", ""))
    arguments = _get_object(_get_object(guess.tool, "inputSchema"), "properties")
    runs_code = _CODE_RUNNING_WORDS.intersection(words) or _SHELL_ARGUMENTS.intersection(arguments)
    looks_up = get_hints(guess.tool).get("readOnlyHint") or (_READS | _LOOKS_UP).intersection(words)
    return bool(runs_code or (looks_up and guess.effect == "write" and _WRITES.isdisjoint(words)))
