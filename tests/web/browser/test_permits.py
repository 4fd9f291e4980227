"""Permits in Chromium, through the real processes."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import expect

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.demo.playground import PERMIT_USES
from sluicegate.schemas.session import Session
from sluicegate.streams.settings import Settings
from tests.support.web.browsing import LogIn, address, find_accessibility_faults

LANDLORD = "DE89 landlord <b>"


def test_one_is_asked_remembers_is_not_asked_revokes_and_is_asked_again(
    play: Settings, log_in: LogIn, tmp_path: Path
) -> None:
    """Nothing is ticked in advance, and nothing is sent before the sentence was shown."""
    page, open_jobs = log_in("mei"), []
    with Agent(play, "supporter") as agent:

        def pay(account: str) -> str | None:
            """Return the id of the request, if a person is asked."""
            payload, session = {"account": account, "amount_usd": 8}, Session(request="Pay the rent")
            open_jobs.append(
                agent.submit("job.ledger.pay", payload, confidence=0.9, correlation_id="rent", session=session)
            )
            judged = open_jobs[-1].decision()
            assert isinstance(judged, Judged)
            return judged.request_id

        request_id = pay(LANDLORD)
        expect(page.locator(f'a[href*="{request_id}"]').first).to_be_attached()
        page.goto(f"{address(page)}/requests/{request_id}")
        page.get_by_text("Approve and remember").click()
        choice = page.get_by_label(f"reaching “{LANDLORD}”")
        expect(choice).not_to_be_checked()
        choice.check()
        page.locator("[name=lasts]").select_option(label="7 days")
        page.locator("[name=reason]").first.fill("the landlord")
        page.locator("#answers button").first.click()
        expect(page.locator("#permit-sentence")).to_contain_text(f"no longer asked about reaching “{LANDLORD}”")
        expect(page.locator("#permit-sentence")).to_contain_text("at most 500 times within 7 days")
        with page.expect_navigation():
            page.locator("#answers button").first.click()
        open_jobs[0].result(60)

        assert pay(LANDLORD) is None
        stranger = pay("a stranger")
        expect(page.locator(f'a[href*="{stranger}"]').first).to_be_attached()
        paths = [f"/requests/{stranger}", "/permits", f"/permits/{request_id}", "/board", "/jobs?conversation=rent"]
        assert find_accessibility_faults([(page, path) for path in paths], tmp_path) == []
        page.goto(f"{address(page)}/board")
        this_week = page.locator("#weeks tbody tr").first
        expect(this_week).to_contain_text("Permits: 2 given, 0 ended")  # `make play` gave the first
        expect(this_week.locator("td").nth(5)).to_have_text(str(PERMIT_USES + 1))  # covered by permits
        page.goto(f"{address(page)}/requests/{stranger}")
        expect(page.locator(".asked")).to_contain_text("Pay the rent")
        expect(page.get_by_role("region", name="The calls before this one").locator(".trace > li")).to_have_count(2)

        page.goto(f"{address(page)}/permits/{request_id}")
        expect(page.get_by_role("region", name="Uses")).to_contain_text("1 of 500")
        page.get_by_role("button", name="Revoke").click()
        expect(page.get_by_text("The permit is revoked.")).to_be_visible()
        assert pay(LANDLORD) is not None
        for job in open_jobs[2:]:
            job.cancel()
