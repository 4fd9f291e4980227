"""How a reviewer is measured: the gate plants a wrong request, and a hurried person approves it."""

from __future__ import annotations

from sluicegate import Session
from sluicegate.admin.policy_folder import get_built_in_folder, write_texts
from sluicegate.demo.office_scenes import REFUND, build_order
from sluicegate.demo.reports import run_command
from sluicegate.demo.runner import DemoRunner, require
from sluicegate.policies.snapshot.load import read_folder
from sluicegate.schemas.events import ApprovalRequest, Granted, ProbeRevealed, RequestOpened


def missed_probe(demo: DemoRunner) -> None:
    """A real refund is followed by a probe with another amount. The person approves both, and only the first runs."""
    folder = demo.settings.run_dir / "policies-with-probes"
    write_texts(folder, read_folder(get_built_in_folder()) | {"probes.yaml": "probes: { rate: 1 }\n"})
    run_command(demo, "policy", "publish", str(folder), only_reads=False)
    order, session = build_order("o-7120", 140, 4, 0), Session(request="Refund 140 USD for order o-7120")
    pending = demo.agent("supporter").submit(REFUND, order, job_id="refund-real", confidence=0.3, session=session)
    mei = demo.reviewer("mei")
    mei.approve(demo.expect_request("refund-real"), "as requested", timeout_sec=demo.expect_sec)
    pending.result(demo.expect_sec)

    request_id = demo.expect(RequestOpened, is_probe=True, kind="intent").request_id
    probe = demo.expect(ApprovalRequest, request_id=request_id)
    amount, words = demo.decrypt(probe.payload)["order"]["total_usd"], demo.decrypt(probe.session)["request"]
    demo.screen.say("Gate", f'asks a person to refund {amount} USD; the user wrote "{words}"')
    mei.approve(request_id, "looks fine", timeout_sec=demo.expect_sec)
    result = demo.expect(ProbeRevealed, request_id=request_id, caught=False)
    demo.screen.say("Person", f"{result.reviewer_id} approves it without reading")
    require(not demo.find_all(Granted, job_id=probe.job_id), "a probe gets no grant")
    demo.screen.say(
        "Result", f"it was a probe, and nothing ran; {result.reviewer_id} is told: {demo.decrypt(result.why)}"
    )
