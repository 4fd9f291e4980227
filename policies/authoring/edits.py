"""Make small edits to policy files as a person would, so that comments and layout are kept. Pure.

    >>> files = {"lists.yaml": "lists: { partners: [example.com] }  # ask Ann first"}
    >>> edit = Edit("lists.yaml", "append", ("lists", "partners"), "example.org")
    >>> print(edit_texts(files, [edit])["lists.yaml"])
    lists: { partners: [example.com, "example.org"] }  # ask Ann first

`edit_documents` applies the same edits to parsed documents. `edit_texts` uses it to check its own work, and refuses an
edit if the new text would mean anything else than intended.
"""

from __future__ import annotations

import copy
import json
import re
import textwrap
from collections.abc import Iterable, Mapping
from pathlib import PurePath
from typing import Any, Final, Literal

import msgspec
import yaml

from sluicegate.files.reading import read_source
from sluicegate.policies.snapshot.single_file import find_written_file
from sluicegate.schemas.errors import BadInput

_PLAIN_KEY: Final = re.compile(r"[a-z_][a-z0-9_]+")


class Edit(msgspec.Struct, frozen=True):
    """Append ``value`` to the list at ``path`` unless it is there, remove it from that list, or replace a value.

    Appending to a file that does not exist creates it.
    """

    file: str
    kind: Literal["append", "remove", "replace"]
    path: tuple[str | int, ...]
    value: Any


def edit_documents(documents: Mapping[str, Any], edits: Iterable[Edit]) -> dict[str, Any]:
    """Return parsed files by name with the edits made. Raises BadInput if a path does not exist."""
    edited = dict(documents)
    for edit in edits:
        if edit.file not in edited and edit.kind == "append":
            edited[edit.file] = _build_document(edit)
            continue
        try:
            parent = edited[edit.file] = json.loads(json.dumps(edited[edit.file]))  # aliases become copies
            for step in edit.path[:-1]:
                parent = parent[step]
            old = parent[edit.path[-1]]
            if edit.kind == "append":
                new = old if edit.value in old else [*old, copy.deepcopy(edit.value)]
            elif edit.kind == "replace":
                new = edit.value
            else:
                new = [item for item in old if item != edit.value]
            parent[edit.path[-1]] = new
        except (LookupError, TypeError):
            raise _build_error(edit) from None
    return edited


def edit_texts(texts: Mapping[str, str], edits: Iterable[Edit]) -> dict[str, str]:
    """Apply the edits to texts by file name. Raises BadInput if an edit cannot be made without changing more."""
    edited = dict(texts)
    for given in edits:
        edit = msgspec.structs.replace(given, file=find_written_file(edited, given.file))
        if edit.file not in edited and edit.kind == "append":
            edited[edit.file] = _format_new_file(edit)
            continue
        before = _parse(edit.file, edited.get(edit.file, ""))
        expected = edit_documents({edit.file: before}, [edit])[edit.file]
        if expected != before:
            edited[edit.file] = _edit_text(edited[edit.file], edit)
            # The edit can change more than intended, for example if a YAML alias repeats the edited value.
            if _parse(edit.file, edited[edit.file]) != expected:
                raise _build_error(edit)
    return edited


def _parse(file: str, text: str) -> Any:
    root = read_source(file, text).root
    return None if root is None else root.to_plain()


def _build_error(edit: Edit) -> BadInput:
    return BadInput(f"`{'.'.join(map(str, edit.path))}` in `{edit.file}` cannot be edited automatically; do it by hand")


def _build_document(edit: Edit) -> Any:
    document: Any = [edit.value]
    for step in reversed(edit.path):
        document = {step: document}
    return document


def _format_new_file(edit: Edit) -> str:
    keys = "".join(f"{'  ' * depth}{step}:\n" for depth, step in enumerate(edit.path))
    return keys + textwrap.indent(format_item(edit.value), "  " * len(edit.path))


def format_item(value: Any) -> str:
    """Format a value as one item of a YAML block sequence."""
    if not isinstance(value, dict):
        return f"- {_format_value(value)}\n"
    lines = [f"{_format_key(name)}: {_format_value(inner)}\n" for name, inner in value.items()]
    return f"- {'  '.join(lines)}"


def _format_key(name: str) -> str:
    return name if _PLAIN_KEY.fullmatch(name) and yaml.safe_load(name) == name else json.dumps(name)


def _format_value(value: Any) -> str:
    if isinstance(value, dict) and value:
        return "{ " + ", ".join(f"{_format_key(name)}: {_format_value(inner)}" for name, inner in value.items()) + " }"
    if isinstance(value, list):
        return f"[{', '.join(map(_format_value, value))}]"
    # A JSON string is a YAML string, whatever it looks like.
    return json.dumps(value, ensure_ascii=not (isinstance(value, str) and value.isprintable()))


def _find_node(text: str, path: Iterable[str | int]) -> yaml.Node | None:
    try:
        node = yaml.compose(text, Loader=yaml.SafeLoader)
    except yaml.YAMLError:
        return None
    for step in path:
        if isinstance(node, yaml.MappingNode):
            node = next((value for key, value in node.value if key.value == step), None)
        else:
            node = node.value[step] if isinstance(node, yaml.SequenceNode) and isinstance(step, int) else None
    return node


def _edit_text(text: str, edit: Edit) -> str:
    node = _find_node(text, edit.path)
    if node is not None and edit.kind == "replace":
        return text[: node.start_mark.index] + json.dumps(edit.value) + text[node.end_mark.index :]
    if not isinstance(node, yaml.SequenceNode):
        raise _build_error(edit)
    if edit.kind == "remove":
        return _remove_item(text, node, edit.value)
    if not node.flow_style:
        return _append_block(text, node, format_item(edit.value))
    end = node.value[-1].end_mark.index if node.value else node.start_mark.index + 1
    separator = ", " if node.value else ""
    return text[:end] + separator + json.dumps(edit.value) + text[end:]


def _remove_item(text: str, sequence: yaml.SequenceNode, value: str) -> str:
    items = sequence.value
    index = next((index for index, item in enumerate(items) if item.value == value), 0)
    if sequence.flow_style:
        start = items[index - 1].end_mark.index if index else items[0].start_mark.index
        end = items[1].start_mark.index if index == 0 and len(items) > 1 else items[index].end_mark.index
        return text[:start] + text[end:]
    lines = text.splitlines(keepends=True)
    replacement = []
    if len(items) == 1:  # without any item, YAML would read the value as null
        replacement = [f"{' ' * (sequence.start_mark.column + 1)}[]\n"]
    lines[items[index].start_mark.line : _find_last_line(items[index]) + 1] = replacement
    return "".join(lines)


def append_to_yaml_list(text: str, name: str, block: str, file: PurePath, *, before: int | None = None) -> str:
    """Append ``block`` to the YAML list ``name``, above trailing comments; return the new text. Raises BadInput.

    With ``before``, the block goes above the item with that index, and above that item's comment.
    """
    sequence = _find_node(text, [name])
    if not isinstance(sequence, yaml.SequenceNode) or (sequence.flow_style and sequence.value):
        raise BadInput(f"the list `{name}` of `{file}` is not written as lines with dashes; add to it by hand")
    if not sequence.value:  # `agents: []`
        head, tail = text[: sequence.start_mark.index], text[sequence.end_mark.index :]
        comment, _, rest = tail.partition("\n")
        return f"{head.rstrip()}{comment}\n{textwrap.indent(block, '  ')}{rest}"
    if before is None:
        return _append_block(text, sequence, block)
    lines, row = text.splitlines(keepends=True), sequence.value[before].start_mark.line
    while lines[row - 1].strip().startswith("#") or lines[row - 1].strip() == "-":
        row -= 1
    lines.insert(row, textwrap.indent(block, " " * sequence.start_mark.column))
    return "".join(lines)


def _append_block(text: str, sequence: yaml.SequenceNode, block: str) -> str:
    lines = text.splitlines(keepends=True)
    last = _find_last_line(sequence.value[-1])
    if not lines[last].endswith("\n"):
        lines[last] += "\n"
    has_blank_lines = len(sequence.value) > 1 and not lines[sequence.value[-1].start_mark.line - 1].strip()
    lines.insert(last + 1, ("\n" if has_blank_lines else "") + textwrap.indent(block, " " * sequence.start_mark.column))
    return "".join(lines)


def _find_last_line(node: yaml.Node) -> int:
    """Return the line of a node's last token. A block's own end mark would include the comments after it."""
    if isinstance(node, yaml.MappingNode) and node.value and not node.flow_style:
        return _find_last_line(node.value[-1][1])
    if isinstance(node, yaml.SequenceNode) and node.value and not node.flow_style:
        return _find_last_line(node.value[-1])
    end = node.end_mark
    return int(end.line if end.column or not isinstance(node, yaml.ScalarNode) else end.line - 1)
