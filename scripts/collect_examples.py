"""Writes each example of the API reference as a module: `python scripts/collect_examples.py FOLDER`.

`make docs` gives the modules to mypy, so an example cannot use a name, an argument or an attribute that does not exist.
"""

from __future__ import annotations

import re
import shutil
import sys
import textwrap
from pathlib import Path
from typing import Final

import griffe

ROOT: Final = Path(__file__).resolve().parents[1]
EXAMPLE: Final = re.compile(r"^ *```python\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
GIVEN: Final = """
# mypy: allow-untyped-defs, allow-incomplete-defs
from pathlib import Path
from typing import Any

import pytest

from sluicegate import *
from sluicegate.adapters import AsyncClient, Client, Status
from sluicegate.adapters.function import Gated
from sluicegate.clients.auditor import Auditor
from sluicegate.clients.desk.request import Request
from sluicegate.clients.pending import Pending
from sluicegate.clients.runs import Runs
from sluicegate.testing import Gate, Job

agent: Agent
auditor: Auditor
call: Call
client: Client
gate: Gate
job: Pending
job_id: str
migrate: Any
model: Any
pay: Gated[..., Status]
pay_refund: Any
request: Request
reviewer: Reviewer
run_id: str
runs: Runs
worker: Worker
"""
"""What an example may use without importing or defining it, besides the name that it documents."""
GIVEN_BY_PATH: Final = {
    "AsyncPending": "agent: AsyncAgent",
    "AsyncClient": "pay: Any",
    "VerdictRefused": "job: Job",
    "ToolGate": "from sluicegate.adapters.langchain import Sluicegate",
    "langchain": (
        "from langchain.agents import create_agent\n"
        "from langchain_core.runnables import RunnableConfig\n"
        "from langgraph.checkpoint.memory import InMemorySaver"
    ),
    "openai_agents": "from agents import Agent, Runner, function_tool",
    "pydantic_ai": "from pydantic_ai import Agent, DeferredToolRequests",
}
"""What differs for the names that have such a part in their path."""


def main(folder: Path) -> None:
    """Replace ``folder`` with a module for each example."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    package = griffe.load("sluicegate", search_paths=[ROOT], allow_inspection=False, try_relative_path=False)
    for path in re.findall(r"^::: (\S+)", (ROOT / "docs/reference/python-api.md").read_text("utf-8"), re.MULTILINE):
        module, _, name = path.rpartition(".")
        given = [GIVEN_BY_PATH[part] for part in path.split(".") if part in GIVEN_BY_PATH]
        for number, example in enumerate(EXAMPLE.findall(package[path.partition(".")[2]].docstring.value)):
            body = "\n".join([f"from {module} import {name}", *given, textwrap.dedent(example)])
            text = f"{GIVEN}\nasync def example() -> None:\n{textwrap.indent(body, '    ')}"
            (folder / f"{path.replace('.', '_')}_{number}.py").write_text(text, "utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
