"""The headers and bodies that the hooks of all coding agents exchange with the agent API. Pure."""

from __future__ import annotations

from typing import Any

from pydantic import BaseModel, ConfigDict, Field

from sluicegate.api.models import WAIT_SEC_MAX, Model


class CommonOptions(BaseModel):
    """The options of a hook. They are sent as headers, because the coding agent alone defines the body."""

    wait_sec: float = Field(default=30, ge=0, le=WAIT_SEC_MAX, alias="sluicegate-wait-sec")
    enforces: str = Field(default="", alias="sluicegate-enforces")
    workspace: str = Field(default="", alias="sluicegate-workspace")
    """Percent-encoded."""
    hook_files: str = Field(default="", alias="sluicegate-hook-files")
    """The paths for `Session.hook_files`, as percent-encoded lines."""


class EventOptions(CommonOptions):
    """The options of a command hook."""

    agent: str = Field(alias="sluicegate-agent")
    event: str = Field(alias="sluicegate-event")


class AgentEvent(Model):
    """An event exactly as the coding agent has given it to its hook."""

    model_config = ConfigDict(extra="allow")


class AgentAnswer(Model):
    """The answer to an event."""

    sluicegate: dict[str, Any]
    """What the hook prints, in the coding agent's own format."""
