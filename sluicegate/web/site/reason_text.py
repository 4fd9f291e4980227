"""Say in plain words why a request exists, where the log has only the gate's technical names. Pure.

The gate's texts are part of the log, and `sluicegate verify` recomputes them. So they are reworded only for display:

    >>> describe_audit_reason("audit in stratum all: drawn with probability 0.1")
    'Selected at random, with a chance of 10 %.'
    >>> describe_built_in_rule("ask/ask", "deployer")
    'The agent itself asked for an approval.'

Templates reach this module as `reason_text`.
"""

from __future__ import annotations

import re
from typing import Final

from sluicegate.clients.desk.request import Request, is_model_sign_off
from sluicegate.policies.trust.sampling import FIRST_USE_STRATUM, OTHER_STRATUM, PERMIT_STRATUM, UNIFORM_STRATUM
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.web.site.language import _, format_number

DEFAULT_RULE: Final = "default/default"
_AUDIT_REASON: Final = re.compile(
    r"audit in stratum (?P<stratum>.+): (required by a rule|drawn with probability (?P<probability>\d+(\.\d+)?))"
    r"(?P<omission>; its result is too large to show here: see job\.results)?"
)
"""The reason that `processors/gate/audits.py` writes."""


def describe_reason(request: Request) -> str:
    """Return why a person must decide a request."""
    if is_model_sign_off(request):
        return _("The model has passed its tests under the rule {rule}.", rule=request.reason.rpartition(" under ")[2])
    if request.rules == (DEFAULT_RULE,) and request.reason == "no rule matches":
        return _("No rule of the policy is about this job, so a person decides.")
    return describe_audit_reason(request.reason) if request.kind == "audit" else request.reason


def describe_audit_reason(reason: str) -> str:
    """Say why a job was selected for an audit. A reason in an unknown form is returned unchanged."""
    match = _AUDIT_REASON.fullmatch(reason)
    if match is None:
        return reason
    if match["probability"] is None:
        sentence = _("The policy requires an audit of this job.")
    else:
        sentence = _describe_draw(match["stratum"], float(match["probability"]))
    if match["omission"]:
        omission = _("Its result is too large to show here. It is in the Kafka topic `job.results`.")
        return f"{sentence} {omission}"
    return sentence


def _describe_draw(stratum: str, probability: float) -> str:
    chance = f"{format_number(probability * 100, 6)} %"
    if stratum == FIRST_USE_STRATUM:
        return _("The first job that reaches a target under a permit is always audited.")
    if stratum == PERMIT_STRATUM:
        return _("Selected at random. Jobs that run under a permit have a chance of {chance}.", chance=chance)
    if stratum in (UNIFORM_STRATUM, OTHER_STRATUM):
        return _("Selected at random, with a chance of {chance}.", chance=chance)
    return _("Selected at random. Jobs with the tag “{tag}” have a chance of {chance}.", tag=stratum, chance=chance)


def list_policy_rules(request: Request) -> list[str]:
    """Return a request's rules without those that the gate added."""
    return [rule for rule in request.rules if not describe_built_in_rule(rule, request.agent_id)]


def list_built_in_reasons(request: Request) -> list[str]:
    """Describe the rules of a request that are in no policy file. Each sentence is returned once."""
    return [*filter(None, dict.fromkeys(describe_built_in_rule(rule, request.agent_id) for rule in request.rules))]


def describe_built_in_rule(rule: str, agent_id: str) -> str:
    """Describe a rule (`LAYER/ID`) that the gate added and that is in no policy file; empty for any other rule."""
    layer = rule.partition("/")[0]
    if layer == "gate":
        return _("The gate itself asked for an approval.")
    if layer != "ask":
        return ""
    if agent_id.startswith(WORKFLOW):
        return _("The workflow itself asked for an approval.")
    return _("The agent itself asked for an approval.")
