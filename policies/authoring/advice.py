"""The five questions of `sluicegate policy new`, and the rendering of a first policy folder from the answers. Pure.

Each yes adds one pattern of oversight. For example, an agent that does things that cannot be undone gets a file
`irreversible.yaml`, whose rules always require approval. If all answers are no, harmless work runs without approval,
because people who are asked all the time soon approve without reading.

The documents are Jinja templates in the folder `policies/advice`. They are YAML files in which a line that begins with
`#:` is a Jinja statement, so that parts can be left out. A document that ends up empty is not written.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Final

import msgspec
from jinja2 import Environment, StrictUndefined


class Question(msgspec.Struct, frozen=True):
    """One question, and the pattern of oversight that the answer yes calls for.

    ``number`` is the pattern's number in the article. ``name`` is the name of the answer in options and templates.
    """

    number: int
    name: str
    text: str
    examples: str
    pattern: str
    reason: str


QUESTIONS: Final = (
    Question(
        number=1,
        name="irreversible",
        text="Does the agent do things that cannot be undone, or that reach many people at once?",
        examples="deleting data, changing production, paying, writing to customers",
        pattern="approval before it runs",
        reason="actions that cannot be undone or reach many people always wait for approval",
    ),
    Question(
        number=2,
        name="routine",
        text="Is its work mostly routine, with a case now and then that needs judgement?",
        examples="support, data entry, drafting texts",
        pattern="escalation of exceptions",
        reason="routine actions run without approval; a person decides on uncertain, unusual or failing ones",
    ),
    Question(
        number=3,
        name="new",
        text="Is the agent new, new to this work, or back after an incident?",
        examples="a first deployment, another team, another domain",
        pattern="graduated autonomy",
        reason="at first every action needs approval; with good results the agent rises through three levels of trust",
    ),
    Question(
        number=4,
        name="high_volume",
        text="Does it do more than people could ever review?",
        examples="thousands of tickets a day, moderation in bulk",
        pattern="audit by sample",
        reason="people review a random sample of finished work, with more samples where the risk is higher",
    ),
    Question(
        number=5,
        name="sensitive",
        text="Could outputs contain data that their reader must not see?",
        examples="customers' records, results of queries, keys and tokens",
        pattern="review of outputs",
        reason="every output is scanned before it is returned, by rules that you can change here",
    ),
)


def select_affirmed_questions(answers: Mapping[str, bool]) -> tuple[Question, ...]:
    """Return the questions with the answer yes."""
    return tuple(question for question in QUESTIONS if answers[question.name])


def list_cautions(answers: Mapping[str, bool]) -> tuple[str, ...]:
    """Return notes on combinations of answers."""
    notes = []
    if not any(answers.values()):
        notes.append(
            "no answer needs a special pattern: actions described as harmless run, and all others wait for approval"
        )
    if answers["new"] and answers["high_volume"]:
        notes.append(
            "every action of a new agent waits for approval: give it little work until it has reached a higher level"
        )
    if not answers["sensitive"]:
        notes.append("outputs are always scanned, by the rules that come with Sluicegate")
    return tuple(notes)


def format_option(name: str, answer: bool) -> str:
    """Return the command line option for an answer: `--new`, `--no-new`."""
    return f"--{'' if answer else 'no-'}{name.replace('_', '-')}"


def render_documents(
    answers: Mapping[str, bool], templates: Mapping[str, str], shipped_output_policy: str
) -> dict[str, str]:
    """Render the policy templates for these answers, keyed by template name. Empty results are left out."""
    environment = Environment(
        autoescape=False,  # noqa: S701 - YAML for people, made from our own words
        undefined=StrictUndefined,
        line_statement_prefix="#:",
    )
    variables = {
        **answers,
        "command": " ".join(
            ["sluicegate policy new", *(format_option(name, answer) for name, answer in answers.items())]
        ),
        "shipped_output_policy": shipped_output_policy,
    }
    rendered = {
        name: environment.from_string(text).render(variables).rstrip() for name, text in sorted(templates.items())
    }
    return {name: f"{text}\n" for name, text in rendered.items() if text}


def extract_summary(text: str) -> str:
    """Return the first sentence of a document's opening comment, starting in lower case."""
    comment = itertools.takewhile(lambda line: line.startswith("#"), text.splitlines())
    sentence = " ".join([line.removeprefix("# ") for line in comment]).split(". ", maxsplit=1)[0].rstrip(".")
    return sentence[:1].lower() + sentence[1:]
