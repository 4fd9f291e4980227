"""The integration of opencode.

opencode has plugins instead of command hooks. `install` writes `plugin.js` into its folder of plugins, and that plugin
runs the shared script for each event. `events` translates the events, and `tools` the calls. `transcripts` reads the
database in which opencode records its conversations.
"""

from __future__ import annotations

from typing import Final

from sluicegate.coding_agents.common.command_hooks import CommandHookAgent
from sluicegate.coding_agents.opencode import events, install, tools, transcripts

AGENT: Final = CommandHookAgent(
    name=tools.NAME,
    title="opencode",
    tools=tools.TOOLS,
    parse_event=events.parse_event,
    build_answer=events.build_answer,
    list_edits=install.list_edits,
    find_problem=install.find_problem,
    find_history=transcripts.find_history,
    databases={transcripts.DATABASE: transcripts.read_database},
)
