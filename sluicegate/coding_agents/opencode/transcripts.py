"""Read the conversations in opencode's SQLite database.

The table `session` has a row for each conversation and each subagent. Its messages are in `message`, and their texts
and tool calls are in `part`. Both keep their content as JSON in the column `data`.
"""

from __future__ import annotations

import json
import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun, WrongShape
from sluicegate.coding_agents.common.tools import to_shared_call
from sluicegate.coding_agents.opencode.events import is_users_text, name_tool
from sluicegate.coding_agents.opencode.tools import NAME, TOOLS, find_cwd

DATABASE: Final = "opencode.db"
_REJECTION: Final = "The user rejected permission"
_SESSIONS: Final = "SELECT id, directory FROM session WHERE parent_id IS NULL ORDER BY time_created, id"
# Only the ids are sorted, so that SQLite does not copy the outputs of a whole conversation.
_PARTS: Final = """
    WITH RECURSIVE family(id) AS (VALUES (?) UNION SELECT session.id FROM session JOIN family ON parent_id = family.id)
    SELECT part.id, part.session_id, json_extract(message.data, '$.role'), json_extract(message.data, '$.path.cwd')
    FROM part JOIN message ON message.id = part.message_id
    WHERE part.session_id IN family AND json_valid(message.data)
    ORDER BY part.time_created, part.id
"""


def find_history() -> Path:
    """Return the path of this user's database."""
    return Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share") / "opencode" / DATABASE


def read_database(file: Path) -> Iterator[RecordedRun]:
    """Yield each conversation that has calls, with those of its subagents. Raises WrongShape.

    The database is opened read-only, and only one conversation is in memory at a time. A damaged row is skipped, and
    reported after the last conversation.
    """
    damaged_rows = 0
    try:
        with closing(sqlite3.connect(f"{file.absolute().as_uri()}?mode=ro", uri=True)) as database:
            for session_id, folder in database.execute(_SESSIONS):
                run = RecordedRun(session_id, folder)
                for part_id, owner, role, cwd in database.execute(_PARTS, (session_id,)):
                    (data,) = database.execute("SELECT data FROM part WHERE id = ?", (part_id,)).fetchone()
                    try:
                        is_from_user = role == "user" and owner == session_id
                        _add_part(run, json.loads(data), cwd or folder, is_from_user=is_from_user)
                    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
                        damaged_rows += 1
                if run.calls:
                    yield run
    except sqlite3.Error as error:
        raise WrongShape(f"it cannot be read as a database of opencode: {error}") from None
    if damaged_rows:
        raise WrongShape(f"rows of the table `part` that have an unknown shape were skipped: {damaged_rows}")


def _add_part(run: RecordedRun, part: dict[str, Any], folder: str, *, is_from_user: bool) -> None:
    if is_from_user and is_users_text(part):
        run.prompts.append(str(part["text"]))
    if part["type"] != "tool" or part["state"]["status"] == "pending":  # a pending call has no arguments yet
        return
    # The database does not say which MCP servers there were, so their tools keep opencode's names.
    state, tool = part["state"], name_tool(part["tool"], (), ())
    has_thrown, error = state["status"] == "error", state.get("error")
    run.calls.append(
        RecordedCall(
            len(run.calls),
            *to_shared_call(NAME, TOOLS, tool, state["input"]),
            prompts=len(run.prompts),
            output=error if has_thrown else state.get("output"),
            cwd=find_cwd(tool, state["input"], folder),
            at_ms=int(state["time"]["start"]),
            has_failed=has_thrown or (tool == "bash" and (state.get("metadata") or {}).get("exit", 0) != 0),
            is_rejected=has_thrown and str(error).startswith(_REJECTION),
        )
    )
