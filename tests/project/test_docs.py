"""The documents name files, functions, commands and options that exist."""

from __future__ import annotations

import io
import re
import subprocess
from collections.abc import Iterator
from contextlib import redirect_stdout
from typing import Any, Final

from sluicegate.cli.adapter_commands import ADAPTER_COMMANDS
from sluicegate.cli.main import build_command_tree, run
from tests.support.project_sources import ROOT

PAGES: Final = {
    path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8")
    for path in (*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"))
}
OLD: Final = frozenset({"CHANGELOG.md"})
"""Pages that describe the past, so they may name things that no longer exist."""


SHELL: Final = re.compile(r"^ *```sh\n(.*?)```", re.DOTALL | re.MULTILINE)
CLI: Any = build_command_tree()
INLINE: Final = re.compile(r"`(sluicegate [^`]+)`")


def commands(text: str) -> Iterator[str]:
    """Each command line of a document: a line of a `sh` block, or a command in backticks."""
    for block in SHELL.findall(text):
        yield from filter(None, (line.partition(" #")[0].strip() for line in block.replace("\\\n", " ").splitlines()))
    yield from (" ".join(line.split()) for line in INLINE.findall(text))


def unknown_adapter_word(words: list[str]) -> str | None:
    """The first verb or option of a command with its own parser that its help does not name."""
    verbs = words[:2] if words[0] == "hooks" else words[:1]
    with redirect_stdout(io.StringIO()) as shown:
        if run([*verbs, "--help"]):
            return verbs[-1]
    known = re.findall(r"--?[\w-]+", shown.getvalue())
    return next((word for word in words if word.startswith("-") and word.partition("=")[0] not in known), None)


def unknown_word(line: str) -> str | None:
    """The first command or option of a `sluicegate` line that does not exist."""
    command = CLI
    words = re.sub(r"'[^']*'|\"[^\"]*\"", "TEXT", f"{line} ".partition(" -- ")[0]).split()[1:]
    if words and words[0] in ADAPTER_COMMANDS:
        return unknown_adapter_word(words)
    for word in words:
        name = word.partition("=")[0]
        if name.startswith("-"):
            options = {known for param in command.params for known in (*param.opts, *param.secondary_opts)}
            if name not in {"-h", "--help", *options}:
                return name
        elif hasattr(command, "commands") and name.islower():
            if name not in command.commands:
                return name
            command = command.commands[name]
    return None


def test_commands_and_options_exist() -> None:
    """What a reader types from a document is never answered with "no such command"."""
    lines = [(page, line) for page, text in PAGES.items() if page not in OLD for line in commands(text)]
    own = [(page, line, unknown_word(line)) for page, line in lines if line.startswith("sluicegate ")]
    assert len(own) > 50
    assert [found for found in own if found[2]] == []


def test_make_targets_exist() -> None:
    """The same for `make`."""
    targets = {line.split()[1] for text in PAGES.values() for line in commands(text) if line.startswith("make ")}
    assert {"install", "demo", "play", "test", "check"} <= targets
    done = subprocess.run(["make", "-n", *targets], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_links_lead_somewhere() -> None:
    """Every link to a file of the repository has one behind it."""
    broken = [
        f"{page}: {target}"
        for page, text in PAGES.items()
        for target in re.findall(r"\]\((?!https?:)([^)#]+)[^)]*\)", text)
        if not (ROOT / page).parent.joinpath(target).exists()
    ]
    assert broken == []


def test_files_that_are_named_exist() -> None:
    """A path in backticks, such as `processors/gate/step.py`, is one of the repository."""
    folders = "|".join(path.name for path in ROOT.iterdir() if path.is_dir() and not path.name.startswith("."))
    missing = [
        f"{page}: {path}"
        for page, text in PAGES.items()
        if page not in OLD
        for path in re.findall(rf"`((?:{folders})/[\w./-]*)`", text)
        if not (ROOT / path).exists()
    ]
    assert missing == []


def test_the_life_of_an_intent_names_functions_that_exist() -> None:
    """Each row of the table gives a file and what to read in it."""
    rows = re.findall(r"^\|[^|]*\| `([\w/]+\.py)` \| (.+) \|$", PAGES["docs/concepts/architecture.md"], re.MULTILINE)
    named = [(path, name) for path, names in rows for name in re.findall(r"`(\w+)`", names)]
    assert len(named) > 20
    missing = [
        (path, name)
        for path, name in named
        if not re.search(rf"\b(def|class) {name}\b|^{name}:", (ROOT / path).read_text(), re.MULTILINE)
    ]
    assert missing == []
