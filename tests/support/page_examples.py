"""Follow a page of the documentation as a reader does, as far as that works without Kafka.

The code blocks of a page are read from top to bottom:

- A block whose first line is a comment with a file name, such as `# policy/rules.yaml`, is saved under that name.
  A later block with the same name replaces the file.
- A `sh` block is run if all its commands are offline: `sluicegate policy check`, `explain` or `new`; `python FILE` for
  a saved program that imports `sluicegate.testing`; `cp`, `echo` or `mkdir`. Other `sh` blocks are skipped.
- A `text` block directly after a `sh` block is what its commands print. There, `...` stands for any text.
- A saved program that imports `sluicegate.testing` is also run if a `text` block with its output follows directly.

    examples = list(run_page(ROOT / "README.md", tmp_path))
    assert [example for example in examples if not example.is_as_shown] == []
"""

from __future__ import annotations

import io
import re
import runpy
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import chdir, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Final, NamedTuple

from sluicegate.cli.main import run

BLOCK: Final = re.compile(
    r"^```(?P<language>\w*)\n(?P<body>.*?)^```\n(?:\n*```text\n(?P<shown>.*?)^```\n)?", re.DOTALL | re.MULTILINE
)
FILE_NAME: Final = re.compile(r"# ([\w-][\w./-]*\.\w+)\n")
OFFLINE: Final = re.compile(r"sluicegate policy (check|explain|new) |(cp|echo|mkdir) ")


class Example(NamedTuple):
    """A block that was run. `shown` is the page's `text` block, or None if the page shows no output."""

    commands: str
    exit_code: int
    printed: str
    shown: str | None

    @property
    def is_as_shown(self) -> bool:
        """Whether the commands printed what the page shows. If the page shows nothing, they must have succeeded."""
        if self.shown is None:
            return self.exit_code == 0
        pattern = ".*?".join(re.escape(part.strip()) for part in _strip_lines(self.shown).split("..."))
        return re.fullmatch(pattern, _strip_lines(self.printed), re.DOTALL) is not None


def run_page(page: Path, folder: Path, offline: re.Pattern[str] = OFFLINE) -> Iterator[Example]:
    """Save the page's files in `folder`, run its offline commands there, and yield each block that was run.

    `offline` matches the commands, other than `python`, that need no Kafka on this page.
    """
    for block in BLOCK.finditer(page.read_text("utf-8")):
        body = block["body"]
        script = body if block["language"] == "sh" else ""
        if not script and (name := FILE_NAME.match(body)):
            file = folder / name[1]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(body, "utf-8")
            if block["language"] == "python" and block["shown"] is not None:
                script = f"python {name[1]}"
        commands = script.replace("\\\n", " ").splitlines()
        if commands and all(_is_offline(command, folder, offline) for command in commands):
            with chdir(folder), redirect_stdout(io.StringIO()) as printed, redirect_stderr(printed):
                exit_code = max(_run_command(command) for command in commands)
            yield Example(script, exit_code, printed.getvalue(), block["shown"])


def _is_offline(command: str, folder: Path, offline: re.Pattern[str]) -> bool:
    if command.startswith("python "):
        program = folder / command.split()[1]
        return program.is_file() and "sluicegate.testing" in program.read_text("utf-8")
    return offline.match(command) is not None


def _run_command(command: str) -> int:
    """Return the exit code. Sluicegate and Python run in this process, which saves a second of imports each time."""
    program, *arguments = shlex.split(command, comments=True)
    if program == "sluicegate":
        return run(arguments)
    if program == "python":
        runpy.run_path(arguments[0], run_name="__main__")
        return 0
    done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
    sys.stdout.write(done.stdout + done.stderr)
    return done.returncode


def _strip_lines(text: str) -> str:
    return "\n".join(line.rstrip() for line in text.strip().splitlines())
