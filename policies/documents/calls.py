"""Models for what a policy says about the arguments of tool calls. `docs/guides/commands-and-targets.md` explains how to use them.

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


class _ArgumentEntry(StrictModel):
    optional: bool = False
    """Whether a call may leave the argument out. Otherwise it is unknown then, so a wrong name hides nothing."""

    @model_validator(mode="before")
    @classmethod
    def _expand_shorthand(cls, value: Any) -> Any:
        return value if isinstance(value, dict) else {"kind": value}


class TargetEntry(_ArgumentEntry):
    """What kind of target an argument is, or has in its text. A plain string is shorthand for the kind."""

    kind: TargetKind

    @property
    def is_searched(self) -> bool:
        """Whether the argument is a text in which targets may occur. It is always optional."""
        return self.kind in ("links", "links_and_emails")


class EffectEntry(_ArgumentEntry):
    """What an argument is. A plain string is shorthand for the kind."""

    kind: ArgumentKind
    dialect: SqlDialect | None = None
    """For SQL. Without one, what dialects read differently asks a person."""

    @model_validator(mode="after")
    def _check_dialect(self) -> Self:
        if self.dialect is not None and self.kind != "sql":
            raise InvalidValue("only SQL has a `dialect`", "remove it")
        return self


class ListsDocument(StrictModel):
    """Named lists, for conditions on text and for known targets."""

    version: Version | None = None
    lists: dict[Name, Annotated[list[Text], Field(max_length=LIST_ENTRIES_MAX)]]


Specification = Annotated[str, Field(max_length=10_000)]


class Usage(StrictModel):
    """What a program does with its options and arguments. `docs/guides/commands-and-targets.md` explains the notation."""

    effect: EffectTag | Literal["none"] | None = None
    options: Specification = ""
    """The options that do no more than `effect` and their own roles say."""
    arguments: Specification | None = None
    """The role of each argument that is no option."""

    def list_plain_options(self) -> list[str]:
        """Return the options whose value has no role, such as a file's; as they are written."""
        return [option for option in self.options.split() if not option.partition("=")[2]]


class Variant(Usage):
    """Another usage of a program. What it leaves out is as in the program's entry."""

    with_options: Specification = Field(default="", alias="with")
    """It applies only if one of these options is given."""
    if_any: Specification | None = None
    """It applies only if an argument fits this regular expression, or is not known. For stricter variants."""


class ProgramEntry(Usage):
    """What some commands do. A command that fits no usage is `unknown`."""

    commands: Annotated[list[Text], Field(min_length=1)]
    """Programs with their subcommands. `a|b` are alternatives for one word, and `*` is any characters."""
    other_options: Literal["harmless", "plain"] | None = None
    """What an option that is not listed may be: anything, or a flag or value that names nothing outside the project."""
    passes_options: bool = False
    """For `arguments: subcommand`: whether these options may also follow the subcommand."""
    stdin: Literal["shell", "sql", "none"] | None = None
    """What its input is. With `none`, a call is `unknown` with any, with a variable, or outside the workspace."""
    dialect: SqlDialect | None = None
    dev_tool: Literal["npm", "pypi"] | None = None
    """The registry that has it under this name: `npx` or `uvx` may fetch it. For those two, their own registry."""
    variants: list[Variant] = []
    """Tried in order, before the entry itself."""
    examples: dict[Text, list[EffectTag]] = {}
    """Commands with their tags in the workspace `/home/dev/shop`. `sluicegate policy check` runs them."""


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
    """Patterns of paths, each with all that lies below it. One that begins with `/` or `~` is anchored there."""

    secret: list[FilePattern] = []
    not_secret: list[FilePattern] = []
    gate_settings: list[FilePattern] = []
    """What decides which calls are gated."""
    protected: list[FilePattern] = []
    """What other programs will run or obey later."""
    scratch: list[FilePattern] = []
    """Outside the workspace, but free to write and delete."""
    rebuilt: list[FilePattern] = []
    """What a build makes again."""
    data: list[FilePattern] = []
    """Single files whose loss matters as much as that of a folder."""
    run_folder: list[Annotated[Text, AfterValidator(_check_run_folder)]] = []
    """Whole paths of Sluicegate's run folder, without wildcards. A call that reaches it through a parent waits, too."""


class VariablePatterns(StrictModel):
    """Regular expressions for environment variables."""

    secret: list[Text] = []
    """Names whose values are secrets."""
    reserved: list[Text] = []
    """Names that change what programs do."""
    harmless: list[Text] = []
    """Assignments, as `NAME=value`, that are fine although their name is reserved or their value is not plain."""


class ProgramsDocument(StrictModel):
    """Knowledge of programs, files and variables. A folder's own adds to what comes with Sluicegate, and wins."""

    version: Version | None = None
    programs: list[ProgramEntry] = []
    files: FilePatterns = FilePatterns()
    variables: VariablePatterns = VariablePatterns()
    risky_words: list[Annotated[str, Field(pattern="^[a-z]+$")]] = []
    """Words that suggest a lasting change, in the name of a task or a script or in an argument of one."""
