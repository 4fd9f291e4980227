"""Drafts, publishing and sign-off in the web UI."""

from __future__ import annotations

import html
import io
import json
import re
import threading
import zipfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Command
from sluicegate.streams.keys.enrolment import Enrolment
from sluicegate.web.services.reports import ReportRunner
from tests.bench.page.history import History
from tests.support.web.policy_world import InMemoryPublisher, PublishingTenant
from tests.support.web.web_world import POLICY, WebUi

STOP = '# no exports\nrules:\n  - id: stop\n    match: { topics: ["job.export.*"] }\n    decision: deny\n'
BY_LEAD = {"bundle.yaml": "sign_off: { roles: [lead] }"}


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui
        wait_for_reports()


@pytest.fixture
def tenant(web_ui: WebUi) -> PublishingTenant:
    return PublishingTenant(web_ui)


def wait_for_reports() -> None:
    for thread in threading.enumerate():
        if thread.name == "impact":
            thread.join(20)


class Tab:
    """A page that somebody has open; it sends its hidden fields back."""

    def __init__(self, web_ui: WebUi, person: str, path: str = "/policy/draft") -> None:
        self.browser = web_ui.browser(person)
        self._show(self.browser.get(path))

    def _show(self, answer: Any) -> Tab:
        self.status, self.text = answer.status_code, html.unescape(answer.text)
        self.fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', self.text))
        return self

    def send(self, path: str, **fields: str) -> Tab:
        return self._show(self.browser.post(f"/policy/{path}", data={**self.fields, **fields}))

    def upload(self, files: dict[str, Any]) -> Tab:
        parts = [("files", item) for item in files.items()]
        return self._show(self.browser.post("/policy/upload", data=self.fields, files=parts))

    def download(self, path: str) -> dict[str, str]:
        with zipfile.ZipFile(io.BytesIO(self.browser.get(path).content)) as zip_file:
            return {Path(name).name: zip_file.read(name).decode() for name in zip_file.namelist()}


def drafted(web_ui: WebUi) -> Tab:
    return Tab(web_ui, "rosa").upload({"exports.yaml": STOP})


def let_only_auditors_read_all(tenant: PublishingTenant) -> dict[str, str]:
    reviewers = json.loads(tenant.files["reviewers.yaml"]) | {"read_all_roles": []}
    return tenant.files | {"reviewers.yaml": json.dumps(reviewers)}


def test_an_operator_publishes_what_was_shown_under_their_own_name(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """With a reason. The gates' settings stay, the log verifies, and the download is that policy, with comments."""
    tenant.activate({**tenant.files, "bundle.yaml": "version: v2"}, open_requests_max=7)
    tab = drafted(web_ui)
    digest = tab.fields["shown"].split(":")[1]
    assert "Enter a reason" in tab.send("publish", reason=" ").text
    assert "Not every gate has confirmed" in tab.send("publish", reason="a leak").text
    last = tenant.last("control.commands", Command)
    assert (last.by, last.reason, tenant.state().settings.open_requests_max) == ("operator/rosa", "a leak", 7)
    files = tab.download("/policy/files.zip")
    assert parse_bundle(files).snapshot_digest == tenant.policy.snapshot_digest == digest
    assert (files["exports.yaml"], tenant.verify().faults) == (STOP, [])


def test_a_rollback_does_not_write_a_snapshot_twice(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """`verify` would report the copy."""
    first = tenant.policy.snapshot_digest
    tenant.activate({**tenant.files, "exports.yaml": STOP})
    Tab(web_ui, "rosa").send("files", remove="exports.yaml").send("publish", reason="back")
    assert (tenant.policy.snapshot_digest, tenant.verify().faults) == (first, [])


@pytest.mark.parametrize("what", ["active", "draft", "proposal", "last moment"])
def test_nothing_is_published_if_something_changed_meanwhile(
    web_ui: WebUi, tenant: PublishingTenant, what: str
) -> None:
    """The reason and the draft stay."""
    tab, other = drafted(web_ui), {**tenant.files, "bundle.yaml": "default: deny"}
    if what == "draft":
        Tab(web_ui, "rosa").upload({"bundle.yaml": "default: allow"})
    elif what == "last moment":
        tenant.before_sending = lambda: tenant.activate(other)
    else:
        tenant.activate(other if what == "active" else tenant.files | BY_LEAD)
    assert tab.send("publish", reason="a leak").status == 409
    assert ">a leak</textarea>" in tab.text
    assert "exports" not in tenant.active().bundle.layers


def test_a_draft_says_when_it_undoes_somebodys_change(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """Also one that became active while the editor was open."""
    tab = Tab(web_ui, "rosa", "/policy/file?name=bundle.yaml")
    tenant.activate({**tenant.files, "bundle.yaml": "default: deny"})
    assert "Your draft replaces that change" in tab.send("file", text="default: allow").text


def test_no_text_is_lost(web_ui: WebUi) -> None:
    """Not to an error, a name that is taken, a second tab, or the button that discards."""
    wrong = "\n" + STOP.replace("deny", "denny") + "#\t</textarea>\n"
    assert wrong in Tab(web_ui, "rosa", "/policy/file").send("file", name="bundle.yaml", text=wrong).text
    tab = Tab(web_ui, "rosa", "/policy/file").send("file", name="a.yaml", text=wrong)
    assert ("a.yaml, line 6" in tab.text, f">\n{wrong}</textarea>" in tab.text) == (True, True)
    assert tab.browser.get("/policy/file?name=a.yaml").text.count("</textarea>") == 1
    two = Tab(web_ui, "rosa", "/policy/file?name=a.yaml").send("file", text=STOP)
    assert (tab.send("file", text="# mine").status, "# mine" in tab.text) == (409, True)
    assert "a.yaml" not in two.send("files", all="discard").download("/policy/files.zip?of=draft")
    files = two.send("files", all="restore").send("files", remove="refund.yaml").download("/policy/files.zip?of=draft")
    assert (files["a.yaml"], "refund.yaml" in files) == (STOP, False)


def test_a_file_comes_back_if_the_login_has_ended(web_ui: WebUi) -> None:
    """The error page shows the typed text, but the draft is not saved."""
    tab = Tab(web_ui, "rosa", "/policy/file")
    tab.browser.cookies.clear()
    assert (tab.send("file", name="a.yaml", text=STOP).status, STOP.strip() in tab.text) == (401, True)
    assert ">a.yaml" not in Tab(web_ui, "rosa").text


def test_a_bad_upload_changes_nothing(web_ui: WebUi) -> None:
    """Nor does one without the form's token."""
    tab = Tab(web_ui, "rosa")
    for name, content in (("../a.yaml", STOP), ("a.txt", STOP), ("a.yaml", b"\xff")):
        assert 'class="notice bad"' in tab.upload({"good.yaml": STOP, name: content}).text
    for kind in ("multipart/form-data", "multipart/form-data; boundary=x"):
        assert tab.browser.post("/policy/upload", content=b"junk", headers={"content-type": kind}).status_code == 400
    assert tab.browser.post("/policy/upload", files={"files": ("good.yaml", STOP)}).status_code == 403
    assert "good.yaml" not in Tab(web_ui, "rosa").text


def test_only_operators_reach_the_files(web_ui: WebUi) -> None:
    """Not even a lead."""
    tab = Tab(web_ui, "mei", "/policy")
    assert {tab.browser.get(f"/policy/{path}").status_code for path in ("draft", "file", "files.zip")} == {403}
    assert {tab.send(path).status for path in ("draft", "file", "files", "upload", "publish")} == {403}


def test_a_policy_that_locks_everybody_out_is_refused(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """As on the command line."""
    tab = Tab(web_ui, "rosa").upload({"bundle.yaml": "sign_off: { people: 3 }"}).send("publish", reason="safer")
    assert (tab.status, "fewer people" in tab.text, tenant.state().proposed) == (409, True, None)


def test_the_role_without_an_operators_key_gives_neither_publishing_nor_a_report(
    web_ui: WebUi, tenant: PublishingTenant
) -> None:
    """The command line refuses both, too."""
    (web_ui.run_dir / "keys" / "operator.rosa.key").unlink()
    offset = tenant.state().offset
    tab = drafted(web_ui).send("publish", reason="a leak")
    assert (tab.status, "may not read the payloads" in tab.text, tenant.state().offset) == (409, True, offset)


def test_an_enrolled_page_signs_nothing_and_gives_the_commands(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """Even if people's keys lie in its run folder."""
    tenant.activate(tenant.files | BY_LEAD)
    own = Enrolment(role="web", name="p", member_id="p-1", password="", files={}, path=Path("p.yaml"))
    web_ui.app_state.publishing = InMemoryPublisher(tenant, tenant.settings.model_copy(update={"enrolment": own}))
    before = tenant.state()
    rosa, mei = drafted(web_ui).send("publish", reason="x"), Tab(web_ui, "mei", "/policy/proposal").send("sign-off")
    assert tenant.state() is before
    assert all("This web UI is enrolled" in tab.text and "policy impact --policies" in tab.text for tab in (rosa, mei))
    assert re.search(r"sluicegate policy publish policy-\w{6} --reason", rosa.text)
    digest = mei.fields["shown"].split(":")[1]
    assert f"sluicegate policy sign-off {digest} --as mei" in mei.text
    assert parse_bundle(mei.download(f"/policy/proposal.zip?digest={digest}")).snapshot_digest == digest
    assert web_ui.browser("ken").get(f"/policy/proposal.zip?digest={digest}").status_code == 403


def test_each_required_person_signs_off_once_and_never_the_proposer(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """The last one activates it."""
    rosa = Tab(web_ui, "rosa").upload({"bundle.yaml": "sign_off: { people: 2 }"}).send("publish", reason="six eyes")
    ken, mei, ada = (Tab(web_ui, person, "/policy/proposal") for person in ("ken", "mei", "ada"))
    assert [tab.send("sign-off").status for tab in (rosa, ada, ken, ken)] == [409, 403, 200, 409]
    assert tenant.state().proposed is not None
    mei.send("sign-off")
    assert (tenant.policy.sign_off is not None, tenant.verify().faults) == (True, [])


def test_a_sign_off_is_for_the_proposal_that_was_read(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """What a proposal changes is computed, not taken from its command; and the role counts."""
    tenant.activate(tenant.files | BY_LEAD)
    mei, again = (Tab(web_ui, "mei", "/policy/proposal") for _ in range(2))
    swapped = parse_bundle({**tenant.files, "bundle.yaml": BY_LEAD["bundle.yaml"] + "\ndefault: allow"})
    tenant.publish(swapped, {}, previous=tenant.policy.snapshot_name, difference=["only a typo"])
    assert "not the change that you saw" in again.send("proposal").text
    assert (mei.send("sign-off").status, Tab(web_ui, "ken", "/policy/proposal").send("sign-off").status) == (409, 409)
    assert ("default is now to allow" in mei.text, "a typo" in mei.text, tenant.policy.sign_off) == (True, False, None)


def test_the_report_names_jobs_that_would_pass_but_no_secret_verdict(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """A job that waits for this person's second review is counted, but not listed."""
    for job_id, word in (("job-bad", "deny"), ("job-r1", "approve")):
        tenant.submit(job_id, "job.partner.invite")
        tenant.decide(job_id, word)
    web_ui.index.apply(History().job("job-bad", agent="deployer", amount_usd=4321))
    web_ui.desk.open_second_review(web_ui.desk.ask("r1", agent_owner="nobody"), "second", "ken", "fine")
    Tab(web_ui, "rosa").upload({"bundle.yaml": "mode: observe"})
    wait_for_reports()
    text = Tab(web_ui, "rosa").text
    assert "Of 2 jobs, it would have judged 2 less strictly" in text
    assert ("4,321" in text, "A person denied it" in text, "job-r1" in text) == (True, True, False)


def test_the_report_includes_jobs_that_were_compared_with_others(tenant: PublishingTenant) -> None:
    """The same policy holds the second refund of an order again."""
    for job_id in ("first", "second"):
        tenant.submit(job_id, "job.support.refund", b'{"order":{"id":"o","total_usd":5}}', "supporter", confidence=0.9)
    impact_report = tenant.report(tenant.active().bundle)
    assert (impact_report.skipped, impact_report.after.decisions) == (
        {},
        {"ALLOW_WITH_CONSTRAINTS": 1, "REQUIRE_APPROVAL": 1},
    )


def test_one_report_runs_at_a_time_and_a_failure_frees_the_slot() -> None:
    """Callers get the state at once and never block."""
    go, other = threading.Event(), parse_bundle({"a.yaml": STOP})

    def work(bundle: Any) -> Any:
        go.wait(20)
        raise Unavailable("no Kafka")

    impacts = ReportRunner(work)
    assert (impacts.get_or_start(POLICY.bundle).state, impacts.get_or_start(other).state) == ("running", "waiting")
    go.set()
    wait_for_reports()
    assert (impacts.get_or_start(POLICY.bundle).error, impacts.get_or_start(other).state) == ("no Kafka", "running")


def test_a_suggestion_goes_into_the_draft_and_no_further(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """Only an operator with a key sees it, because it quotes payloads."""
    for number in range(3):
        tenant.log.advance(86_400_000)
        tenant.submit(f"j{number}", "job.deploy.web")
        tenant.decide(f"j{number}", "deny")
    Tab(web_ui, "rosa", "/policy/suggestions")
    wait_for_reports()
    tab, active = Tab(web_ui, "rosa", "/policy/suggestions"), tenant.state().active
    assert "Deny job.deploy.web" in tab.text
    assert "always-denied.yaml" in tab.send("suggestions/add").text
    assert tenant.state().active == active
    assert tab.send("suggestions/add", id="other").status == 409
    assert Tab(web_ui, "ken", "/policy/suggestions").status == 403


def test_an_operator_who_may_not_read_everything_gets_no_suggestion(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """That also holds for a report that was made earlier, and for adding one of its suggestions to a draft."""
    for number in range(3):
        tenant.log.advance(86_400_000)
        tenant.submit(f"j{number}", "job.deploy.web")
        tenant.decide(f"j{number}", "deny")
    Tab(web_ui, "rosa", "/policy/suggestions")
    wait_for_reports()
    earlier = Tab(web_ui, "rosa", "/policy/suggestions")
    tenant.activate(let_only_auditors_read_all(tenant))
    Tab(web_ui, "rosa", "/policy/suggestions")
    wait_for_reports()
    text = Tab(web_ui, "rosa", "/policy/suggestions").text
    assert ("Deny job.deploy.web" in text, "read_all_roles" in text) == (False, True)
    assert earlier.send("suggestions/add").status == 409


def test_only_people_who_read_everything_get_an_impact_report(web_ui: WebUi, tenant: PublishingTenant) -> None:
    """A rule about a payload reveals which jobs have a value. Proposing the rule must not be a way around that."""
    tenant.submit("j", "job.partner.invite")
    tenant.activate(let_only_auditors_read_all(tenant))
    drafted(web_ui)
    wait_for_reports()
    draft = Tab(web_ui, "rosa")
    texts = [draft.text]
    draft.upload(BY_LEAD).send("publish", reason="x")
    Tab(web_ui, "ada", "/policy/proposal")
    wait_for_reports()
    texts += [Tab(web_ui, person, "/policy/proposal").text for person in ("rosa", "mei", "ada")]
    assert ["it would have judged" in text for text in texts] == [False, False, False, True]
    assert ["may read the content of all jobs" in text for text in texts] == [True, True, True, False]
