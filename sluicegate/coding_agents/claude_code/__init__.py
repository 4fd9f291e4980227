"""Everything that Sluicegate knows about Claude Code.

`sluicegate hooks install` (`install`) writes a shell script (`hook_script`) into the user's settings. Claude Code runs
that script before and after each tool call, and the script forwards the event to endpoints of the agent API (`hooks`,
with the formats in `hook_models`).

- `all_projects` installs the hooks for `sluicegate setup`.
- `conversations` tells the user's own words from other prompts, and finds the project of a conversation.
- `draft` describes the tools for `sluicegate policy draft --claude-code`.
- `transcripts` reads past conversations for `sluicegate policy impact --traces`.
"""

from __future__ import annotations

from typing import Final

from sluicegate.coding_agents.claude_code.all_projects import ClaudeCode, find_problem
from sluicegate.coding_agents.claude_code.settings_file import TITLE
from sluicegate.coding_agents.claude_code.transcripts import find_history

AGENT: Final = ClaudeCode(name="claude", title=TITLE, find_problem=find_problem, find_history=find_history)
