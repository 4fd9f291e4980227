"""Write the generated pages of `docs/reference/`, and `docs/policy.schema.json`. `make reference` runs this script.

The texts come from the code: the help of each command, the docstring below each setting and policy key, and the Avro
schema of each event. Only the introductions, in `scripts/reference/`, are written by hand. The script reads no setting
and renders no terminal output, so its result is the same on every machine.
"""

from __future__ import annotations

import argparse
import inspect
import json
import re
import sys
import textwrap
import types
from collections.abc import Iterable, Iterator, Sequence
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, Final, Literal, NamedTuple, Union, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from sluicegate.cli.adapter_commands import ADAPTER_COMMANDS
from sluicegate.cli.main import PANELS, build_command_tree
from sluicegate.files.descriptions import collect_descriptions, find_models, read_descriptions
from sluicegate.policies.authoring.cases import CasesDocument
from sluicegate.policies.authoring.editor_schema import KINDS, build_editor_schema
from sluicegate.policies.documents import models
from sluicegate.policies.documents.calls import ListsDocument, ProgramsDocument
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.documents.output import OutputPolicyDocument
from sluicegate.policies.documents.probes import ProbesDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.processors.notify.settings_file import NotifyDocument
from sluicegate.schemas.avro import NAMESPACE, schema_json
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import DAY_MS, FOREVER, TOPICS, TopicSpec
from sluicegate.streams.settings import PREFIX, Settings

ROOT: Final = Path(__file__).resolve().parents[1]
WIDTH: Final = 120
FILES: Final[dict[type[BaseModel], tuple[str, str]]] = {
    models.RulesDocument: ("Rules files", "a rules file"),
    models.BundleDocument: ("bundle.yaml", "bundle.yaml"),
    models.ActionsDocument: ("actions.yaml", "actions.yaml"),
    models.AgentsDocument: ("agents.yaml", "agents.yaml"),
    ReviewersDocument: ("reviewers.yaml", "reviewers.yaml"),
    ContractDocument: ("Reviewer contract", "the reviewer contract"),
    models.AutonomyDocument: ("Autonomy file", "the autonomy file"),
    models.AuditDocument: ("Audit file", "the audit file"),
    OutputPolicyDocument: ("output-policy.yaml", "output-policy.yaml"),
    WorkflowDocument: ("Workflow files", "a workflow file"),
    ProbesDocument: ("Probes", "the file with `probes`"),
    ListsDocument: ("List files", "a list file"),
    ProgramsDocument: ("Program files", "a program file"),
    CasesDocument: ("Test cases", "a file of test cases"),
    models.BaselineDocument: ("baseline.json", "baseline.json"),
    models.OutputResultDocument: ("Recorded output results", "a recorded output result"),
    NotifyDocument: ("notify.yaml", "notify.yaml"),
}
"""For each kind of file: the heading of its section, and its name in the headings of its nested keys."""
LOCATIONS: Final[dict[type[BaseModel], str]] = {
    CasesDocument: "These files are in the subfolder `cases` of the policy folder.",
    NotifyDocument: "This file is in the run folder, or where the setting `notify_file` says. It is not published.",
}
SETTING_GROUPS: Final = {
    "tenant": "Tenant and folders",
    "bootstrap": "Kafka",
    "clickhouse_dsn": "ClickHouse, retention and the archive",
    "keys_host": "Key service and audit endpoint",
    "web_host": "Web UI",
    "api_host": "Agent API",
    "metrics_host": "Monitoring and notifications",
    "control_age_ms_max": "Processes",
    "request_timeout_sec": "Deadlines and limits",
    "agent_bytes_per_sec_max": "Kafka quotas",
}
"""The first setting of each group, in the order of the class `Settings`, with the group's heading."""
TYPE_NAMES: Final = {str: "string", int: "integer", float: "number", bool: "boolean", Path: "path", Any: "any value"}
BOUNDS: Final = {"ge": "at least", "gt": "above", "le": "at most", "lt": "below"}


class MissingDescriptionError(Exception):
    """A command, option, setting, policy key or event has no description."""


class Parameter(NamedTuple):
    """An argument or an option of a command. ``notes`` are sentences that follow the help text."""

    name: str
    default: str
    help: str | None
    notes: Sequence[str] = ()


class Command(NamedTuple):
    """A command or a group of commands. ``name`` is the whole command line that selects it."""

    name: str
    help: str
    parameters: Sequence[Parameter]
    is_group: bool


def require(text: str | None, subject: str) -> str:
    """Return a description. Raises MissingDescriptionError if it is empty."""
    if not text or not text.strip():
        raise MissingDescriptionError(f"{subject} has no description; add a docstring or a help text")
    return text


def _escape(text: str) -> str:
    """Escape the characters that Markdown would interpret outside code spans."""
    parts = re.split(r"(`[^`]*`)", text)
    return "".join(part if part.startswith("`") else part.replace("<", "&lt;").replace("*", r"\*") for part in parts)


def _wrap(text: str) -> str:
    """Wrap a paragraph, but never inside a code span."""
    protected = re.sub(r"`[^`]*`", lambda code: code[0].replace(" ", "\0"), _escape(" ".join(text.split())))
    return textwrap.fill(protected, WIDTH, break_long_words=False, break_on_hyphens=False).replace("\0", " ")


def _format_table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    def format_cell(text: str) -> str:
        # GitHub and the site disagree about `\|` in a code span, but both understand the entity.
        parts = re.split(r"(`[^`]*`)", _escape(text))
        marked = [f"<code>{part[1:-1]}</code>" if part.startswith("`") and "|" in part else part for part in parts]
        return "".join(marked).replace("|", "&#124;")

    lines = [f"| {' | '.join(map(format_cell, row))} |" for row in (header, *rows)]
    return "\n".join([lines[0], "|---" * len(header) + "|", *lines[1:]])


def _link(text: str, heading: str) -> str:
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    return f"[{text}](#{anchor})"


def _join_choices(choices: Sequence[str]) -> str:
    return f"{', '.join(choices[:-1])} or {choices[-1]}" if len(choices) > 1 else choices[0]


def _format_value(value: Any) -> str:
    """Format a value as it is written in YAML. An empty value gives an empty cell."""
    if value is None or isinstance(value, BaseModel) or value in ("", [], {}):
        return ""
    if isinstance(value, list):
        return f"`[{', '.join(value)}]`"
    if isinstance(value, tuple):
        return f"`{','.join(value)}`"
    if isinstance(value, float):
        return f"`{value:.15g}`"
    return f"`{str(value).lower() if isinstance(value, bool) else value}`"


def _describe_typer_parameter(parameter: Any) -> Parameter:
    annotation = parameter.type_descriptor.annotation
    notes = []
    if get_origin(annotation) is Literal and not all(word in (parameter.help or "") for word in get_args(annotation)):
        notes.append(f"Choose {_join_choices([f'`{choice}`' for choice in get_args(annotation)])}.")
    if parameter.multiple and "Repeat" not in (parameter.help or ""):
        notes.append("You can repeat this option.")
    if parameter.envvar:
        notes.append(f"Environment variable: `{parameter.envvar}`.")
    default = _format_value(parameter.default)
    if parameter.param_type_name == "argument":
        name = parameter.metavar + ("..." if parameter.nargs != 1 else "")
    elif parameter.is_flag:
        name = " / ".join([*parameter.opts, *parameter.secondary_opts])
        default = f"`{parameter.opts[0]}`" if parameter.default else ""
    else:
        name = f"{', '.join(parameter.opts)} {parameter.metavar or 'TEXT'}"
    if isinstance(parameter.show_default, str):
        default = parameter.show_default
    return Parameter(name, "required" if parameter.required else default, parameter.help, notes)


def _list_typer_commands(name: str, command: Any) -> Iterator[Command]:
    subcommands = getattr(command, "commands", {})
    yield Command(name, command.help, [*map(_describe_typer_parameter, command.params)], bool(subcommands))
    for word, subcommand in subcommands.items():
        yield from _list_typer_commands(f"{name} {word}", subcommand)


def _list_argparse_commands(parser: argparse.ArgumentParser) -> Iterator[Command]:
    parameters = []
    subparsers: list[argparse.ArgumentParser] = []
    for action in parser._actions:  # noqa: SLF001  # argparse has no public list of its arguments
        if isinstance(action.choices, dict):
            subparsers += action.choices.values()
        elif action.dest != "help":
            value = "" if action.nargs == 0 else f"{action.metavar or 'TEXT'}{'...' if action.nargs == '+' else ''}"
            default = "required" if action.required else _format_value(action.default or None)
            notes = ["You can repeat this option."] if action.default == [] else []
            parameters.append(Parameter(" ".join([*action.option_strings, value]).strip(), default, action.help, notes))
    text = "\n\n".join(filter(None, [parser.description, parser.epilog]))
    yield Command(parser.prog, text, parameters, bool(subparsers))
    for subparser in subparsers:
        yield from _list_argparse_commands(subparser)


def _list_commands(panel: str) -> Iterator[Command]:
    """Yield the commands of one panel of `sluicegate --help`."""
    root: Any = build_command_tree()
    for word, command in root.commands.items():
        if command.rich_help_panel != panel:
            continue
        if word in ADAPTER_COMMANDS:
            yield from _list_argparse_commands(import_module(ADAPTER_COMMANDS[word][0]).build_parser())
        else:
            yield from _list_typer_commands(f"sluicegate {word}", command)


def render_command(command: Command) -> Iterator[str]:
    """Yield the blocks of a command's section."""
    text, _, example = require(command.help, f"`{command.name}`").partition("\n\nExample:\n")
    summary, *details = text.split("\n\n")
    arguments = [parameter for parameter in command.parameters if not parameter.name.startswith("-")]
    usage = [command.name, "COMMAND" if command.is_group else "[OPTIONS]"]
    usage += [argument.name if argument.default == "required" else f"[{argument.name}]" for argument in arguments]
    yield f"### {command.name}"
    yield _wrap(summary)
    yield f"```text\n{' '.join(usage)}\n```"
    yield from map(_wrap, details)
    if example:
        yield f"```sh\n{textwrap.dedent(example).strip()}\n```"
    rows = [
        (f"`{name}`", default, " ".join([require(meaning, f"`{name}` of `{command.name}`"), *notes]))
        for name, default, meaning, notes in command.parameters
    ]
    if rows:
        yield _format_table(("Argument or option", "Default", "Meaning"), rows)


def render_commands() -> Iterator[str]:
    """Yield the blocks of `commands.md`."""
    yield "## Global options"
    options = map(_describe_typer_parameter, build_command_tree().params)
    rows = [(f"`{option.name}`", require(option.help, f"`{option.name}`")) for option in options]
    yield _format_table(("Option", "Meaning"), [*rows, ("`-h, --help`", "Print the help of any command.")])
    for panel in PANELS:
        commands = list(_list_commands(panel))
        sections = [block for command in commands for block in render_command(command)]
        yield f"## {panel}"
        summaries = [
            (_link(f"`{command.name.removeprefix('sluicegate ')}`", command.name), re.split(r"(?<=\.)\s", command.help))
            for command in commands
            if not command.is_group
        ]
        yield _format_table(("Command", "Purpose"), [(link, sentences[0]) for link, sentences in summaries])
        yield from sections


def _describe_bounds(metadata: Iterable[Any]) -> str:
    items = [inner for item in metadata for inner in (item.metadata if isinstance(item, FieldInfo) else [item])]
    bounds = {name: getattr(item, name) for item in items for name in BOUNDS if hasattr(item, name)}
    if bounds.keys() == {"ge", "le"}:
        return f" ({bounds['ge']} to {bounds['le']})"
    words = [f"{word} {bounds[name]}" for name, word in BOUNDS.items() if name in bounds]
    return f" ({', '.join(words)})" if words else ""


def _describe_type(annotation: Any, headings: dict[type[BaseModel], str]) -> str:
    """Describe a type in words. A model becomes a link to its heading."""
    origin, parts = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return _describe_type(parts[0], headings) + _describe_bounds(parts[1:])
    if origin in (Union, types.UnionType):
        return " or ".join(_describe_type(part, headings) for part in parts if part is not types.NoneType)
    if origin is Literal:
        return _join_choices([_format_value(part) for part in parts])
    if origin in (list, tuple):
        return f"list of {_describe_type(parts[0], headings)}"
    if origin is dict:
        return f"map of {_describe_type(parts[1], headings)}"
    return _link("object", headings[annotation]) if annotation in headings else TYPE_NAMES.get(annotation, "object")


def _describe_field(field: FieldInfo, headings: dict[type[BaseModel], str]) -> tuple[str, str]:
    """Return the type and the default of a field."""
    kind = _describe_type(field.annotation, headings) + _describe_bounds(field.metadata)
    return kind, "required" if field.is_required() else _format_value(field.default)


def render_settings() -> Iterator[str]:
    """Yield the blocks of `settings.md`."""
    descriptions = read_descriptions(Settings)
    groups: dict[str, list[Sequence[str]]] = {}
    rows: list[Sequence[str]] = []
    for name, field in Settings.model_fields.items():
        if name in SETTING_GROUPS:
            rows = groups.setdefault(SETTING_GROUPS[name], [])
        meaning = require(descriptions[name], f"the setting `{name}`")
        if name in StepSettings.__struct_fields__:
            meaning += " Publish the policy again after a change."
        rows.append((f"`{name}`, `{PREFIX}{name.upper()}`", *_describe_field(field, {}), meaning))
    for heading, rows in groups.items():
        yield f"## {heading}"
        yield _format_table(("Setting and environment variable", "Type", "Default", "Meaning"), rows)


def _get_path_suffix(annotation: Any) -> str:
    """Return what follows a key in the path of its model: `[]` for a list, and `.NAME` for a map."""
    origin = get_origin(annotation)
    if origin in (list, dict):
        return "[]" if origin is list else ".NAME"
    return "".join(map(_get_path_suffix, get_args(annotation)))


def _add_headings(model: type[BaseModel], path: str, file: str, headings: dict[type[BaseModel], str]) -> None:
    """Add a heading for each model inside ``model`` that has none yet. The heading names its first use."""
    for name, field in model.model_fields.items():
        for inner in find_models(field.annotation):
            if inner not in headings:
                inner_path = f"{path}{field.alias or name}{_get_path_suffix(field.annotation)}"
                headings[inner] = f"`{inner_path}` in {file}"
                _add_headings(inner, f"{inner_path}.", file, headings)


def _describe_location(model: type[BaseModel]) -> str:
    if model in LOCATIONS:
        return LOCATIONS[model]
    if model in models.KINDS_BY_NAME.values():
        return "The file is recognised by its name."
    keys = [f"`{key}`" for key, kind in models.KINDS_BY_KEYS if kind is model]
    return f"The file can have any name. It is recognised by {_join_choices(keys)} at its top level."


def render_policy_keys() -> Iterator[str]:
    """Yield the blocks of `policy-keys.md`."""
    headings: dict[type[BaseModel], str] = {}
    for kind in KINDS:
        require(FILES.get(kind, ("",))[0], f"`{kind.__name__}` in FILES")
    for kind, (heading, file) in FILES.items():
        headings[kind] = heading
        _add_headings(kind, "", file, headings)
    yield "\n".join(f"- {_link(heading, heading)}" for heading, _ in FILES.values())
    for model, heading in headings.items():
        text = require(inspect.getdoc(model), f"`{model.__name__}`")
        yield f"## {heading}" if model in FILES else f"### {heading}"
        yield _wrap(f"{text} {_describe_location(model)}" if model in FILES else text)
        fields = zip(read_descriptions(model).items(), model.model_fields.values(), strict=True)
        rows = [
            (f"`{key}`", *_describe_field(field, headings), require(meaning, f"`{key}` of `{model.__name__}`"))
            for (key, meaning), field in fields
        ]
        yield _format_table(("Key", "Type", "Default", "Meaning"), rows)


def _describe_avro_type(kind: Any, named: dict[str, Any]) -> str:
    """Describe an Avro type in words, and add each record and enum that it defines to ``named``."""
    if isinstance(kind, list):
        return " or ".join(_describe_avro_type(part, named) for part in reversed(kind))
    if isinstance(kind, str):
        name = kind.removeprefix(f"{NAMESPACE}.")
        return kind if name == kind else _link(name, name)
    if kind["type"] in ("array", "map"):
        return f"{kind['type']} of {_describe_avro_type(kind.get('items') or kind['values'], named)}"
    named[kind["name"]] = kind
    for field in kind.get("fields", ()):
        _describe_avro_type(field["type"], named)
    return _link(kind["name"], kind["name"])


def _name_topic(spec: TopicSpec) -> str:
    return f"`{spec.name}.{spec.one_per.upper()}`" if spec.one_per else f"`{spec.name}`"


def _render_avro_type(schema: dict[str, Any]) -> Iterator[str]:
    name = schema["name"]
    yield f"### {name}"
    text = require(schema["doc"], f"`{name}`")
    if schema["type"] == "enum":
        yield _wrap(f"{text[0].upper()}{text[1:].rstrip('.')}.")
        yield _wrap(f"The value is {_join_choices([f'`{symbol}`' for symbol in schema['symbols']])}.")
        return
    yield _wrap(text)
    if topics := [_name_topic(spec) for spec in TOPICS if name in spec.types]:
        yield _wrap(f"Kafka {'topics' if len(topics) > 1 else 'topic'}: {', '.join(topics)}.")
    rows = [
        (f"`{field['name']}`", _describe_avro_type(field["type"], {}), require(field["doc"], f"a field of `{name}`"))
        for field in schema["fields"]
    ]
    yield _format_table(("Field", "Type", "Meaning"), rows)


def render_events() -> Iterator[str]:
    """Yield the blocks of `events.md`."""
    yield "## Kafka topics"
    rows = [
        (
            _name_topic(spec),
            ", ".join(sorted(spec.writers)),
            "forever" if spec.retention_ms == FOREVER else f"{spec.retention_ms // DAY_MS} days",
            ", ".join(_link(name, name) for name in spec.types),
        )
        for spec in TOPICS
    ]
    yield _format_table(("Kafka topic", "Written by", "Kept by default", "Events"), rows)
    named: dict[str, Any] = {}
    for name in EVENT_TYPES:
        _describe_avro_type(schema_json(name), named)
    for heading, names in (("Event types", EVENT_TYPES.keys()), ("Types of fields", named.keys() - EVENT_TYPES.keys())):
        yield f"## {heading}"
        for name in sorted(names):
            yield from _render_avro_type(named[name])


def generate() -> dict[Path, str]:
    """Return the content of each generated file. Raises MissingDescriptionError."""
    pages = {
        "commands": render_commands(),
        "settings": render_settings(),
        "policy-keys": render_policy_keys(),
        "events": render_events(),
    }
    files = {}
    for name, blocks in pages.items():
        introduction = (ROOT / f"scripts/reference/{name}.md.in").read_text("utf-8").strip()
        note = "This page is generated from the code. To change it, edit the code and run `make reference`."
        files[ROOT / f"docs/reference/{name}.md"] = "\n\n".join([introduction, note, *blocks]) + "\n"
    schema = build_editor_schema(collect_descriptions(*KINDS))
    return files | {ROOT / "docs/policy.schema.json": json.dumps(schema, indent=1) + "\n"}


def main() -> None:
    """Write the generated files."""
    for path, text in generate().items():
        path.write_text(text, "utf-8", newline="\n")
        sys.stdout.write(f"wrote {path.relative_to(ROOT)}\n")


if __name__ == "__main__":
    main()
