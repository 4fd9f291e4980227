"""What the gate has read in a call, on the page of its request."""

from __future__ import annotations

from pathlib import Path

import msgspec
from playwright.sync_api import expect

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.policies.calls.effects import select_shown
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.shell import read_shell
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.streams.settings import Settings
from tests.support.web.browsing import LogIn, address, find_accessibility_faults
from tests.support.web.web_world import WebUi


def test_a_reviewer_reads_which_target_nobody_named(play: Settings, log_in: LogIn) -> None:
    """Through the real gate, desk and key service."""
    with Agent(play, "supporter") as agent:
        pending = agent.submit("job.ledger.pay", {"account": "GB33 <b>", "amount_usd": 8}, confidence=0.9)
        judged, page = pending.decision(), log_in("mei")
        assert isinstance(judged, Judged)
        expect(page.locator(f'a[href*="{judged.request_id}"]').first).to_be_attached()
        page.goto(f"{address(page)}/requests/{judged.request_id}")
        expect(page.locator(".effects li")).to_have_text(
            "It reaches a target that neither the user nor the policy named: GB33 <b>"
        )
        pending.cancel()


def test_the_part_of_a_command_that_matters_is_marked(world: WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """What the agent wrote stays text, also in the mark."""
    command = "git status && pytest -q &&\n  rm -rf ~/Documents build && cat '<b>/.env' | head"
    effects = select_shown(read_shell(command, Knowledge(), make_place("/home/dev/shop")))
    content = msgspec.json.encode([msgspec.structs.replace(effect, argument="command") for effect in effects])
    sealed = wrap_unencrypted(content, bytes(16))
    world.desk.ask("r1", {"command": command}, topic="job.coding.bash", effects=sealed)
    page = log_in_offline("ken")
    assert find_accessibility_faults([(page, "/requests/r1")], tmp_path) == []
    expect(page.locator(".effects li").first).to_have_text("It deletes outside the workspace: ~/Documents")
    expect(page.locator(".effects mark")).to_have_text(["~/Documents", "'<b>/.env'"])
