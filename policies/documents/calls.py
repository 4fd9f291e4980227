"""Models for what a policy says about the arguments of tool calls. See `docs/guides/commands-and-targets.md`.

- `EffectEntry` and `TargetEntry` tell the gate how to read an argument. For example, `effects: { command: shell }` in
  `actions.yaml` says that the argument `command` is a shell command.
- `ListsDocument` has named lists, such as the domains to which an agent may send mail.
- `ProgramsDocument` says what programs do, and which files and environment variables are sensitive.
"""

from __future__ import annotations

import re
from typing import Annotated, Any, Final, Literal, Self

from pydantic import AfterValidator, Field, model_validator

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.policies.parsing.fields import Name, Text, Version
from sluicegate.policies.parsing.normal_forms import normalize_path

ADAPTER: Final = "adapter"
"""Stands for what the agent's adapter reports, which the model cannot write but the agent's token can."""
LIST_ENTRIES_MAX: Final = 10_000

EffectTag = Literal[
    "read",
    "write",
    "clean_up",
    "run_code",
    "fetch",
    "write_outside",
    "delete",
    "secrets",
    "send",
    "install",
    "publish",
    "operate",
    "database_write",
    "protected",
    "gate_settings",
    "unknown",
    "unknown_target",
]
"""The risk tags that the gate derives from arguments."""
ArgumentKind = Literal[
    "shell", "sql", "read_path", "search_path", "write_path", "move_path", "delete_path", "fetch_url"
]
SqlDialect = Literal["postgres", "mysql", "sqlite", "clickhouse", "bigquery", "snowflake"]
TargetKind = Literal["email", "url", "text", "links", "links_and_emails"]


def _check_workspace(text: str) -> str:
    if text != ADAPTER and normalize_path(text) in (None, "/"):
        raise InvalidValue(
            f"`{text[:80]}` cannot be a workspace", f"write a folder such as `/srv/shop`, or `{ADAPTER}`"
        )
    return text


Workspace = Annotated[str, AfterValidator(_check_workspace)]


def _check_folder(text: str) -> str:
    if normalize_path(text) in (None, "/"):
        raise InvalidValue(
            f"`{text[:80]}` cannot be a folder of a workspace", "write its whole path, such as `/srv/docs`"
        )
    return text


Folder = Annotated[str, AfterValidator(_check_folder)]


class _ArgumentEntry(StrictModel):
    optional: bool = False
    """Whether a call may omit the argument.

    Otherwise an omitted argument counts as unknown, so that a misspelt name cannot hide anything.
    """

    @model_validator(mode="before")
    @classmethod
    def _expand_shorthand(cls, value: Any) -> Any:
        return value if isinstance(value, dict) else {"kind": value}


class TargetEntry(_ArgumentEntry):
    """An argument that names a target of the call. A plain string is shorthand for `kind`."""

    kind: TargetKind
    """`email`, `url` and `text` mean that the argument is a target or a list of targets.

    `links` and `links_and_emails` search the argument's text for targets.
    """

    @property
    def is_searched(self) -> bool:
        """Whether the argument is a text in which targets may occur. It is always optional."""
        return self.kind in ("links", "links_and_emails")


class EffectEntry(_ArgumentEntry):
    """An argument from which the gate derives risk tags. A plain string is shorthand for `kind`."""

    kind: ArgumentKind
    """What the argument contains: a shell command, SQL, a path that the tool uses in the named way, or a URL."""
    dialect: SqlDialect | None = None
    """For `sql`: the SQL dialect.

    Without a dialect, a statement that dialects read differently gets the tag `unknown`.
    """

    @model_validator(mode="after")
    def _check_dialect(self) -> Self:
        if self.dialect is not None and self.kind != "sql":
            raise InvalidValue("only SQL has a `dialect`", "remove it")
        return self


class ListsDocument(StrictModel):
    """Named lists, for conditions on text and for known targets."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    lists: dict[Name, Annotated[list[Text], Field(max_length=LIST_ENTRIES_MAX)]]
    """The lists by name. Conditions in rules and `known_targets` in `actions.yaml` refer to these names."""


Specification = Annotated[str, Field(max_length=10_000)]


class Usage(StrictModel):
    """What a program does with its options and arguments. See `docs/reference/effects.md`."""

    effect: EffectTag | Literal["none"] | None = None
    """The risk tag of the command itself, or `none`."""
    options: Specification = ""
    """The known options, separated by spaces.

    `-n` is a flag, `-m=` takes a value, and `-o=write` takes a value with the role `write`.
    """
    arguments: Specification | None = None
    """The role of each argument that is not an option, such as `read` or `text`.

    One role may end in `...` to cover any number of arguments.
    """

    def list_plain_options(self) -> list[str]:
        """Return the options whose value has no role, such as a file's; as they are written."""
        return [option for option in self.options.split() if not option.partition("=")[2]]


class Variant(Usage):
    """Another way to use a program. Keys that a variant omits are taken from the program's entry."""

    with_options: Specification = Field(default="", alias="with")
    """The variant applies only if the command has one of these options."""
    if_any: Specification | None = None
    """The variant applies only if an argument matches this regular expression or cannot be determined.

    Use this key for variants that are stricter than the entry.
    """


class ProgramEntry(Usage):
    """What some shell commands do. A command that matches no entry gets the tag `unknown`."""

    commands: Annotated[list[Text], Field(min_length=1)]
    """The programs with their subcommands. `a|b` gives alternatives for one word, and `*` matches any characters."""
    other_options: Literal["harmless", "plain"] | None = None
    """Accepts options that are not listed.

    `harmless` accepts any option, and `plain` accepts an option that names nothing outside the project.
    """
    passes_options: bool = False
    """With `arguments: subcommand`: whether the listed options may also follow the subcommand."""
    stdin: Literal["shell", "sql", "patch", "none"] | None = None
    """What the program reads from standard input.

    With `none`, the command gets the tag `unknown` if it has any input, sets a variable or runs outside the workspace.
    """
    dialect: SqlDialect | None = None
    """The dialect of the SQL that the program runs."""
    dev_tool: Literal["npm", "pypi"] | None = None
    """The registry from which `npx` or `uvx` may fetch the program by this name without the tag `install`.

    In the entries of `npx` and `uvx`, it is the registry that they use.
    """
    variants: list[Variant] = []
    """Other ways to use the program. They are tried in order, before the entry itself."""
    examples: dict[Text, list[EffectTag]] = {}
    """Maps example commands to their expected tags in the workspace `/home/dev/shop`.

    `sluicegate policy check` tests them.
    """


def _check_file_pattern(text: str) -> str:
    if sign := re.search(r"\*\*|[{$?\[]", text):
        fix = "write one pattern for each name, with `*` as the only wildcard and `~` for the home folder"
        raise InvalidValue(f"`{sign[0]}` has no meaning in a pattern of files", fix)
    return text


FilePattern = Annotated[Text, AfterValidator(_check_file_pattern)]


def _check_run_folder(text: str) -> str:
    if normalize_path(text) in (None, "/"):
        raise InvalidValue(f"`{text[:80]}` cannot be a run folder", "write its whole path, such as `/srv/.sluicegate`")
    return text


class FilePatterns(StrictModel):
    """Patterns of paths. Each covers everything below it. A leading `/` or `~` anchors a pattern there."""

    secret: list[FilePattern] = []
    """Files that contain secrets. A call that touches one gets the tag `secrets`."""
    not_secret: list[FilePattern] = []
    """Exceptions to `secret`."""
    gate_settings: list[FilePattern] = []
    """Files that control which calls pass the gate. A change gets the tag `gate_settings`."""
    protected: list[FilePattern] = []
    """Files that other programs will later run or obey, such as git hooks. A change gets the tag `protected`."""
    scratch: list[FilePattern] = []
    """Folders outside the workspace in which an agent may write and delete freely."""
    rebuilt: list[FilePattern] = []
    """Files and folders that a build creates again, so deleting them counts as `clean_up`."""
    data: list[FilePattern] = []
    """Single files whose deletion is as serious as deleting a folder."""
    run_folder: list[Annotated[Text, AfterValidator(_check_run_folder)]] = []
    """The full paths of Sluicegate's run folder, without wildcards.

    A call gets the tag `secrets` even if it reaches the run folder only through a parent folder.
    """


class VariablePatterns(StrictModel):
    """Regular expressions for environment variables."""

    secret: list[Text] = []
    """The names of variables whose values are secrets."""
    reserved: list[Text] = []
    """The names of variables that change what programs do."""
    harmless: list[Text] = []
    """Assignments, written as `NAME=value`, that are safe even though the name is reserved or the value is not plain.
    """


class ProgramsDocument(StrictModel):
    """Your own programs, files and variables. They add to the built-in tables and take precedence."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    programs: list[ProgramEntry] = []
    """What each program does with its options and arguments."""
    files: FilePatterns = FilePatterns()
    """The files and folders that need special treatment."""
    variables: VariablePatterns = VariablePatterns()
    """The environment variables that need special treatment."""
    risky_words: list[Annotated[str, Field(pattern="^[a-z]+$")]] = []
    """Words that suggest a lasting change, such as `deploy`.

    A task or script with such a word in its name or arguments gets the tag `operate`.
    """
