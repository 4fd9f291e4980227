"""Check a model's answers in a proof, and that the model was allowed to approve the job.

For example, a dishonest desk lets a model approve a refund, and names the sign-off that Ken gave for another rule. Ken
has signed the id of his request, and that id is derived from the model and the rule. So the check fails.

A proof cannot show that the model has kept its authority since the sign-off, because that depends on all its later
results. `probe_invariants.py` checks that on the whole log. This module is pure.
"""

from __future__ import annotations

from sluicegate.policies.documents.probes import ModelEntry
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import derive_id


def find_answer_fault(records: ProvenRecords, answered: ev.ModelAnswered) -> str | None:
    """Return why a recorded answer is not the one that the model has signed for this job, or None."""
    record, sent = records.get_cause(answered) or (None, None)
    request = records.find_request(answered.request_id)
    if record is None or not isinstance(sent, ev.ModelVerdict) or request is None:
        return "is missing, or its request is"
    if not records.is_signed_by(record, f"model/{answered.model_id}"):
        return "is not signed with a key that the policy gives that model"
    if (sent.request_id, sent.job_hash) != (request.request_id, request.job_hash) or not records.is_own(request):
        return "is about another job"
    # The desk counts an answer as an error if the model's service has used an outdated policy.
    if answered.answer != "error" and (answered.answer, answered.fingerprint) != (sent.answer, sent.fingerprint):
        return "was counted differently from what the model signed"
    return None


def find_approving_answer(
    records: ProvenRecords, resolved: ev.Resolved, policy: CompiledPolicy, model: ModelEntry
) -> ev.ModelAnswered | None:
    """Return the approval that has ended a request, if the model gave it with the key and the terms in this policy."""
    record, sent = records.get_cause(resolved) or (None, None)
    if record is None or not isinstance(sent, ev.ModelVerdict) or sent.terms_digest != model.digest:
        return None
    key_sources = {source.snapshot_digest for source in records.list_key_sources(record, f"model/{model.id}")}
    if policy.snapshot_digest not in key_sources:
        return None
    expected = resolved.cause, resolved.request_id, model.id, "approve"
    answers = records.list_all(ev.ModelAnswered)
    return next((one for one in answers if (one.cause, one.request_id, one.model_id, one.answer) == expected), None)


def find_sign_off(
    records: ProvenRecords, answered: ev.ModelAnswered, model: ModelEntry, rule: str
) -> ev.ApprovalRequest | None:
    """Return the sign-off of this model and rule that was approved before an answer. The caller checks its verdicts."""
    ends = records.list_all(ev.Resolved)
    approved_ids = {end.request_id for end in ends if end.outcome == "approved" and end.seq < answered.seq}
    for asked in records.list_all(ev.SignOffRequested):
        is_for_rule = (asked.model_id, asked.rule) == (model.id, rule)
        if not is_for_rule or asked.request_id != derive_id("sign-off", model.id, rule, asked.seq - 1):
            continue
        control = records.find_control(asked.policy_digest)
        if control is None or asked.request_id not in approved_ids.intersection(answered.sign_off_ids):
            continue
        # The person has signed the name of the policy, which fixes the model, its instructions and its key.
        names = {sent.policy_snapshot for _, sent in records.list_verdicts() if sent.request_id == asked.request_id}
        model_then = control.policy.desk.models.get(model.id)
        if model_then and model_then.digest == model.digest and names <= {None, "", control.policy.snapshot_name}:
            return records.find_request(asked.request_id)
    return None
