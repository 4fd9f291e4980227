"""Warn whoever activates a policy about the parts that are in observe mode, and say how to enforce them.

Rules in observe mode only record what they would have decided. Without the warning, a user could believe that those
rules protect something.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sluicegate.admin.policy_folder import format_folder_argument, is_built_in
from sluicegate.admin.reporter import Reporter
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.settings import Settings


def find_observed_files(documents: Mapping[str, Any]) -> dict[str, str]:
    """The files that say `mode: observe`, by their stem."""
    return {Path(file).stem: file for file, document in documents.items() if document.get("mode") == "observe"}


def warn_of_observe_mode(out: Reporter, settings: Settings, bundle: Bundle, folder: Path | None) -> None:
    """Warn if any part of ``bundle`` is in observe mode. ``folder`` is the folder with the same files, if any."""
    advice = "write `mode: enforce` in a folder of your own, and publish it"
    if folder is not None and folder.is_dir() and not is_built_in(folder):
        advice = f"run `sluicegate policy enforce{format_folder_argument(settings, folder, '--policies')}`"
    parts = {}
    if files := find_observed_files(bundle.documents):
        parts["the whole policy" if "bundle" in files else escape_line(", ".join(files.values()))] = advice
    if classes := [name for name, entry in bundle.settings.classes.items() if entry.mode == "observe"]:
        parts[f"agents of class {escape_line(', '.join(classes))}"] = (
            "write `mode: enforce` under `classes`, and publish"
        )
    for part, remedy in parts.items():
        out.note(f"warning: observe mode for {part}: it only records and protects nothing yet; to enforce, {remedy}")
