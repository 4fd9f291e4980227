"""For any answers to the five questions, the generated policies load without warnings and match the answers."""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Mapping

import pytest

from sluicegate.policies.authoring.advice import QUESTIONS, extract_summary, render_documents, select_affirmed_questions
from sluicegate.policies.authoring.cases import read_cases, run_case
from sluicegate.policies.authoring.explain import explain
from sluicegate.policies.rules.intents import read_intent
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from tests.support.project_sources import ROOT

POLICIES = ROOT / "policies"
TEMPLATES = read_folder(POLICIES / "advice")
CASES = read_folder(POLICIES / "advice" / "cases")
SHIPPED = (POLICIES / "output-policy.yaml").read_text(encoding="utf-8")
NAMES = [question.name for question in QUESTIONS]
IRREVERSIBLE = ("job.crm.delete", "job.deploy.shop", "job.billing.refund", "job.mail.send")
LEVELS = range(4)

Answers = Mapping[str, bool]
EVERY_ANSWER = [
    pytest.param(dict(zip(NAMES, item, strict=True)), id="".join("ny"[yes] for yes in item))
    for item in itertools.product((False, True), repeat=len(NAMES))
]


class AdvisedPolicy:
    """The compiled policies for one set of answers."""

    def __init__(self, answers: Answers) -> None:
        self.bundle = parse_bundle(render_documents(answers, TEMPLATES, SHIPPED))
        self.policy = compile_bundle(self.bundle)

    def decide(self, topic: str, confidence: float = 0.95, level: int | None = None) -> str:
        """The decision on an intent of the agent that these policies enrol."""
        asked = {"job_id": "j", "agent_id": "my-agent", "topic": topic, "confidence": confidence}
        intent = read_intent("intent.json", json.dumps(asked))
        return explain(self.bundle, self.policy, intent, {}, level).decision


@pytest.mark.parametrize("answers", EVERY_ANSWER)
def test_every_answer_gives_policies_without_a_fault(answers: Answers) -> None:
    """No error and no warning, and there is a document for each yes and none for a no."""
    bundle = AdvisedPolicy(answers).bundle
    assert bundle.warnings == ()
    assert ("irreversible" in bundle.layers) is answers["irreversible"]
    assert ("exceptions" in bundle.layers) is answers["routine"]
    assert (bundle.autonomy is not None) is answers["new"]
    assert (bundle.audit is not None) is answers["high_volume"]
    assert (bundle.output_policy is not None) is answers["sensitive"]


@pytest.mark.parametrize("answers", EVERY_ANSWER)
def test_the_policies_decide_as_the_answers_say(answers: Answers) -> None:
    """Irreversible actions need approval at any level and confidence. With `irreversible` off, they do as undescribed.

    Routine actions run, unless the agent is new, or has low confidence while `routine` is on. The generated cases pass.
    """
    advised_policy = AdvisedPolicy(answers)
    cases = read_cases(render_documents(answers, CASES, SHIPPED))
    assert [reason for case in cases if (reason := run_case(advised_policy.bundle, advised_policy.policy, case))] == []
    for topic, level in itertools.product(IRREVERSIBLE, LEVELS):
        assert advised_policy.decide(topic, 1.0, level) == "REQUIRE_APPROVAL", (topic, level)
    new, routine = answers["new"], answers["routine"]
    assert advised_policy.decide("job.crm.read") == ("REQUIRE_APPROVAL" if new else "ALLOW")
    assert advised_policy.decide("job.crm.read", level=1) == "ALLOW"
    assert advised_policy.decide("job.crm.update", level=1) == ("REQUIRE_APPROVAL" if new else "ALLOW_WITH_CONSTRAINTS")
    assert advised_policy.decide("job.crm.update", level=3) == "ALLOW_WITH_CONSTRAINTS"
    unsure = advised_policy.decide("job.crm.update", confidence=0.5, level=3)
    assert unsure == ("REQUIRE_APPROVAL" if routine else "ALLOW_WITH_CONSTRAINTS")


@pytest.mark.parametrize("answers", EVERY_ANSWER)
def test_each_yes_stands_for_its_pattern(answers: Answers) -> None:
    """The five questions lead to the article's five patterns, in its order."""
    assert [question.number for question in select_affirmed_questions(answers)] == [
        number for number, name in enumerate(NAMES, 1) if answers[name]
    ]


def test_commented_out_options_are_valid() -> None:
    """The keys that the files offer behind a `#` are accepted when uncommented."""
    texts = render_documents(dict.fromkeys(NAMES, True), TEMPLATES, SHIPPED)
    offered = re.compile(r"^( *)# (?=(?:mode|audience|initial_level): )", re.MULTILINE)
    del texts["output-policy.yaml"]
    assert sum(len(offered.findall(text)) for text in texts.values()) == 3
    assert parse_bundle({name: offered.sub(r"\1", text) for name, text in texts.items()}).warnings == ()


def test_each_document_says_what_it_is_and_shows_no_template() -> None:
    """Comments open each file, and nothing of the template's own language is left in one."""
    for text in render_documents(dict.fromkeys(NAMES, True), {**TEMPLATES, **CASES}, SHIPPED).values():
        assert len(extract_summary(text)) > len("what")
        assert not any(sign in text for sign in ("#:", "{{", "{%"))
