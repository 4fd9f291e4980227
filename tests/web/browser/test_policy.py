"""Policy in Chromium: reading rules, fixing an error, and a change with sign-off on a real Kafka."""

from __future__ import annotations

import json
import os
from pathlib import Path

from playwright.sync_api import Page, expect

from sluicegate.admin.active_policy import load_control_state
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.seeds import create_auditor_keyring
from sluicegate.streams.settings import Settings, settings_to_env
from sluicegate.web.services.replay import build_report
from sluicegate.web.site.permissions import ActivePolicy
from tests.bench.page.history import generate_history as history
from tests.support.forked_command import run_forked
from tests.support.web import web_world
from tests.support.web.browsing import LogIn, address, expect_new_page, find_accessibility_faults
from tests.support.web.policy_world import PublishingTenant

REPORT_MS = 90_000


def press(page: Page, name: str) -> None:
    """Press a button by keyboard, because an arriving report moves the buttons below it."""
    with expect_new_page(page):
        page.get_by_role("button", name=name).press("Enter")


def upload(page: Page, name: str, text: str) -> None:
    page.goto(address(page) + "/policy/draft")
    page.locator("[type=file]").set_input_files({"name": name, "mimeType": "text/plain", "buffer": text.encode()})
    press(page, "Upload and check")


def test_from_a_rule_to_a_proposal(world: web_world.WebUi, log_in_offline: LogIn, tmp_path: Path) -> None:
    """An error leads to its line, the report arrives beside the rule, and axe finds nothing on the way."""
    tenant = PublishingTenant(world)
    world.index.apply(list(history(jobs=300, waiting=0, agents=5, now_ms=now_ms())))
    for at, total in enumerate((20, 120, 180, 900)):
        payload = json.dumps({"order": {"id": f"o-{at}", "total_usd": total}}).encode()
        tenant.submit(f"refund-{at}", "job.support.refund", payload, "supporter", confidence=0.9)
    tenant.decide("refund-1", "deny", "mei")
    rosa = log_in_offline("rosa")
    faults = find_accessibility_faults([(rosa, "/policy")], tmp_path)
    rosa.get_by_role("link", name="Edit support-routine.yaml").click()
    editor = rosa.locator("[name=text]")
    text = editor.input_value().replace("99.99", "199.99").replace("below: 100", "below: 200")
    editor.fill(text.replace("199.99", "much"))
    press(rosa, "Save and check")
    faults += find_accessibility_faults([(rosa, "/policy/file?name=support-routine.yaml")], tmp_path)
    rosa.locator("#faults a").first.click()
    expect(editor).to_be_focused()
    assert editor.evaluate("field => field.value.slice(0, field.selectionStart)").endswith("amount_usd_above: much")
    editor.fill(text)
    press(rosa, "Save and check")
    upload(rosa, "bundle.yaml", "sign_off: { roles: [lead] }\ndefault_constraints: { max_runtime_sec: 300 }")
    expect(rosa.locator(".policy-impact")).to_contain_text("Of 4 jobs, it would have judged 2 less strictly")
    expect(rosa.locator(".rule-after").first).to_contain_text("The amount in USD is above 199.99.")
    faults += find_accessibility_faults([(rosa, "/policy/draft")], tmp_path)
    rosa.get_by_label("Reason for the change").fill("Refunds below 200 USD are nearly always approved")
    press(rosa, "Propose for sign-off")
    assert (
        faults + find_accessibility_faults([(log_in_offline("mei", locale="de"), "/policy/proposal")], tmp_path) == []
    )


def test_a_link_finds_a_rule_on_a_later_page(world: web_world.WebUi, log_in_offline: LogIn) -> None:
    """Other pages link to `/policy#LAYER/ID`."""
    rules = [{"id": f"r{at}", "match": {"topics": [f"job.t{at}"]}, "decision": "deny"} for at in range(80)]
    world.policy = ActivePolicy(json.dumps({**world.policy.bundle.documents, "many.yaml": {"rules": rules}}))
    ken = log_in_offline("ken")
    ken.goto(address(ken) + "/policy#many/r79")
    expect(ken.locator('[id="many/r79"]')).to_be_in_viewport()


def test_a_policy_is_published_and_signed_off_on_kafka(play: Settings, log_in: LogIn, tmp_path: Path) -> None:
    """Rosa turns sign-off on in the web UI and rolls that back on the command line.

    Mei signs off both changes, and `verify` passes.
    """

    def run(*args: str) -> None:
        done = run_forked(args, tmp_path, {**os.environ, **settings_to_env(play)})
        assert done.returncode == 0, done.stdout + done.stderr

    def sign_off(reason: str) -> None:
        mei.goto(address(mei) + "/policy/proposal")
        expect(mei.locator(".reason")).to_have_text(reason)
        press(mei, "Sign off")
        expect(mei.locator("#notice")).to_contain_text("is active")

    before, rosa, mei = load_control_state(play), log_in("rosa"), log_in("mei")
    rosa.goto(address(rosa) + "/policy/file?name=bundle.yaml")
    original = rosa.locator("[name=text]").input_value()
    upload(rosa, "bundle.yaml", original + "sign_off: { people: 1 }\n")
    rosa.get_by_label("Reason for the change").fill("four eyes")
    expect(rosa.locator(".policy-impact")).to_contain_text("it would have judged", timeout=REPORT_MS)
    expect(rosa.locator(".policy-impact")).not_to_contain_text("no key")
    press(rosa, "Propose for sign-off")
    sign_off("four eyes")
    assert load_control_state(play).active != before.active
    expect(mei.locator('[id="change-control/hold-production-changes"]')).to_contain_text("Last fired")
    assert before.active is not None
    # By its name, because it is the built-in policy, which replaces a user's only if they say so.
    run("policy", "publish", "--rollback", before.active.name, "--as", "rosa", "--reason", "as before")
    sign_off("as before")
    after = load_control_state(play)
    assert (after.active, after.settings, after.proposed) == (before.active, before.settings, None)
    run("verify")


def test_of_a_long_log_only_the_newest_part_is_judged_again(play: Settings) -> None:
    """The report says that it is cut."""
    policy, keys = web_world.POLICY.compiled, create_auditor_keyring(play)
    whole, part = build_report(play, policy, keys), build_report(play, policy, keys, records_max=20)
    assert (whole["cut"], part["cut"]) == (False, True)
    assert part["intents"] <= 10 < whole["intents"]
