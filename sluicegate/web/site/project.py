"""What the web UI knows about the project of `sluicegate dev`: its policy files, and the tools that they lack.

Nothing is stored. Each page reads the policy folder, and compares it with the active policy.
"""

from __future__ import annotations

import json
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.files.faults import Fault
from sluicegate.policies.drafting.project import ToolProposal, add_proposal, is_new_tool, propose_tool
from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.tool_definitions import NEW_TOOL_KEY
from sluicegate.web.site.publishing import PolicyChange

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request
    from sluicegate.web.site.request_context import RequestContext

ARGUMENTS_MAX: Final = 100


class ProjectStatus(msgspec.Struct, frozen=True):
    """The policy folder now. It has errors if ``bundle`` is None, and ``change`` is None if it is the active policy."""

    folder: Path
    texts: dict[str, str] = {}
    bundle: Bundle | None = None
    faults: tuple[Fault, ...] = ()
    change: PolicyChange | None = None

    @property
    def is_active(self) -> bool:
        """Whether the files are the active policy."""
        return self.bundle is not None and self.change is None

    def quote_line(self, fault: Fault) -> str:
        """Return the line of the file that a fault is about; empty if it has none."""
        return "".join(self.texts.get(fault.file, "").splitlines()[fault.line - 1 : fault.line]) if fault.line else ""


class ToolChoice(msgspec.Struct, frozen=True):
    """A proposal, with the files that it gives and the fingerprint of that change."""

    proposal: ToolProposal
    texts: dict[str, str]
    bundle: Bundle
    fingerprint: str


def load_project_status(ctx: RequestContext) -> ProjectStatus | None:
    """Compare the policy folder with the active policy; None outside `dev`, and for a user who cannot publish."""
    folder = ctx.app_state.project_folder
    if folder is None or ctx.person is None or not ctx.me.may("operate"):
        return None
    texts: dict[str, str] = {}
    try:
        texts = read_folder(folder)
        bundle = _parse(tuple(texts.items()))
        change = ctx.app_state.publishing.preview_change(ctx.me.id, bundle)
    except PolicyUnreadable as error:
        return ProjectStatus(folder, faults=(Fault("", 0, 0, "", *str(error).partition("; ")[::2]),))
    except PolicyFaults as error:
        return ProjectStatus(folder, texts, faults=tuple(one for one in error.faults if one.severity == "error"))
    is_active = change.after.snapshot_digest == change.before.snapshot_digest
    return ProjectStatus(folder, texts, bundle, bundle.warnings, None if is_active else change)


@lru_cache(maxsize=8)
def _parse(texts: tuple[tuple[str, str], ...]) -> Bundle:
    return parse_bundle(dict(texts))


def is_for_new_tool(ctx: RequestContext, request: Request) -> bool:
    """Return whether a request is about a call of a tool for which the active policy has no entry."""
    return request.kind == "intent" and request.run_by_agent and is_new_tool(ctx.policy.bundle, request.topic)


def list_tool_choices(ctx: RequestContext, project: ProjectStatus | None, request: Request) -> list[ToolChoice]:
    """Return the proposal for a new tool and its opposite; none if they cannot be added to the files as they are.

    The files must be the active policy, because a click would otherwise publish changes that the page has not shown.
    """
    if project is None or not project.is_active or not is_for_new_tool(ctx, request):
        return []
    definition = _parse_object(request.context).get(NEW_TOOL_KEY)
    arguments = list(_parse_object(request.payload))[:ARGUMENTS_MAX]
    # The agent wrote the definition and the arguments. If they give no valid entry, the tool's name alone still does.
    for described in ((definition if isinstance(definition, dict) else {}, arguments), ({}, [])):
        with suppress(BadInput, PolicyFaults):
            proposals = [propose_tool(request.topic, *described, is_opposite=flag) for flag in (False, True)]
            return [_build_choice(ctx, project, proposal) for proposal in proposals]
    return []


def _build_choice(ctx: RequestContext, project: ProjectStatus, proposal: ToolProposal) -> ToolChoice:
    texts = add_proposal(project.texts, proposal)
    bundle = _parse(tuple(texts.items()))
    return ToolChoice(proposal, texts, bundle, ctx.app_state.publishing.preview_change(ctx.me.id, bundle).fingerprint)


def _parse_object(text: str | None) -> dict[str, Any]:
    with suppress(ValueError, RecursionError):
        if isinstance(value := json.loads(text or "{}"), dict):
            return value
    return {}
