"""Write the settings file of the gate of `sluicegate setup`.

After a reboot, the hooks start this gate without the user's variables. So its only source of settings is its file, and
`setup` copies exported settings, such as `SLUICEGATE_API_PORT=8444`, into that file.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sluicegate.cli.configuration import find_unsaved_settings, is_other_tenant_exported
from sluicegate.cli.operate import background
from sluicegate.cli.output import Output
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.own_gate import get_path

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def plan(out: Output) -> dict[str, Any]:
    """Return the exported settings to save, and name them. Raises BadInput if the gate could not start with them."""
    from sluicegate.streams.settings import CONFIG_FILE

    file = get_path(own_gate.SETTINGS_FILE)
    if Path(CONFIG_FILE).exists() and Path(CONFIG_FILE).resolve() != file.resolve():
        out.note(f"warning: `{CONFIG_FILE}` in this folder is for another gate; the settings of this one are in {file}")
    if is_other_tenant_exported():
        out.note(f"warning: your SLUICEGATE_ variables name another gate; the settings of this one are in {file}")
        return {}
    if unsaved := find_unsaved_settings():
        out.say(f"it will save these settings from your environment in {file}: {', '.join(unsaved)}")
    return unsaved


def save(values: Mapping[str, Any]) -> None:
    """Create the file if it is missing, and set these values in it. Its other lines stay. Raises OSError."""
    from sluicegate.coding_agents.common.install import read_text, write_file

    file = get_path(own_gate.SETTINGS_FILE)
    if not file.exists():
        values = {"run_dir": get_path(own_gate.RUN_DIR), "policies": get_path(own_gate.POLICIES), **values}
    text = read_text(file) or ""
    for name, value in values.items():
        others = re.sub(rf"^{name} *:.*\n?(?:[ -].*\n?)*", "", text, flags=re.MULTILINE).splitlines()
        text = "\n".join([*others, f"{name}: {json.dumps(value, ensure_ascii=False, default=str)}\n"])
    if values:
        write_file(file, os.fsencode(text))


def stop_if_outdated(out: Output, settings: Settings) -> None:
    """Stop the gate if it runs with other settings or from another installation. Raises Unavailable."""
    if background.is_outdated(settings):
        out.say("restarting the gate, because its settings or its installation have changed")
        background.stop_running(settings.run_dir)
