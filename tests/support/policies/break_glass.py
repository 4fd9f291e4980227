"""A world in which break-glass can be declared."""

from __future__ import annotations

from tests.support.policies.control import BREAK_GLASS_SETTINGS, files, send_command
from tests.support.worlds.world import World


def world_with_break_glass(scope: str = "agent:deployer", sec: int = 60, **settings: int) -> World:
    """A world in which rosa has sent `break_glass` for a scope."""
    world = World(files(**BREAK_GLASS_SETTINGS), **settings)
    send_command(world, "rosa", "break_glass", scope, reason="fire", until_ms=world.log.clock_ms + sec * 1000)
    return world
