"""Hold the workflows of one policy snapshot, and find the workflow that a trigger starts. Pure.

A run must not change its course when somebody publishes a new policy. When a run starts, it therefore stores its
workflow and all subworkflows as one JSON text, and `load_definition` compiles that text for the rest of the run:

    >>> steps = {"pay": {"type": "action", "topic": "job.support.pay"}}
    >>> refund = WorkflowDocument.model_validate({"name": "refund", "trigger": "refund.wanted", "steps": steps})
    >>> workflows = Workflows({"refund": refund})
    >>> workflows.find_by_trigger("refund.wanted")
    'refund'
    >>> load_definition(workflows.to_json("refund"), "refund").steps["pay"].topic
    'job.support.pay'
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

import rfc8785

from sluicegate.policies.documents.definition import Definition
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.workflows.compile import compile_workflow

DEFINITIONS_MAX: Final = 256
"""How many compiled definitions are cached."""


def to_job_topic(name: str) -> str:
    """Return the job topic with which an agent calls a workflow as a tool.

    >>> to_job_topic("customer-refund"), to_job_topic("Refund.v2")
    ('job.workflow.customer-refund', 'job.workflow.refund_v2')
    """
    return "job.workflow." + name.lower().replace(".", "_")


class Workflows:
    """The workflows of one snapshot, by name."""

    def __init__(self, documents: Mapping[str, WorkflowDocument]) -> None:
        self._documents = documents
        self._triggers = {document.trigger: name for name, document in sorted(documents.items())}
        self.topics: Mapping[str, str] = {to_job_topic(name): name for name in sorted(documents, reverse=True)}
        """The name of each workflow, by the job topic with which an agent calls it as a tool."""
        self._texts: dict[str, str] = {}

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all workflows, sorted."""
        return tuple(sorted(self._documents))

    @property
    def triggers(self) -> tuple[str, ...]:
        """All triggers."""
        return tuple(sorted(self._triggers))

    def find_by_trigger(self, trigger: str) -> str | None:
        """Return the name of the workflow that a trigger starts, or None."""
        return self._triggers.get(trigger)

    def find_by_topic(self, topic: str) -> str | None:
        """Return the name of the workflow that a job with this topic starts, or None."""
        return self.topics.get(topic)

    def can_start(self, agent_id: str, name: str) -> bool:
        """Whether an agent may start a workflow."""
        agents = self._documents[name].agents
        return agents is None or any(Glob(pattern).matches(agent_id) for pattern in agents)

    def to_json(self, name: str) -> str:
        """Return a workflow and its subworkflows as canonical JSON (RFC 8785) of {name: document}."""
        if name not in self._texts:
            included, stack = {name}, [name]
            while stack:
                steps = self._documents[stack.pop()].steps.values()
                subworkflows = {step.workflow for step in steps if step.workflow is not None} - included
                included |= subworkflows
                stack += sorted(subworkflows)
            documents = {
                workflow: self._documents[workflow].model_dump(mode="json", exclude_unset=True) for workflow in included
            }
            self._texts[name] = rfc8785.dumps(documents).decode()
        return self._texts[name]

    def compute_digest(self, name: str) -> str:
        """Return the SHA-256 of the workflow's canonical JSON, in hex."""
        return hashlib.sha256(self.to_json(name).encode()).hexdigest()


@lru_cache(maxsize=DEFINITIONS_MAX)
def load_definition(text: str, name: str) -> Definition:
    """Compile the named workflow from the canonical JSON that a run keeps. Results are cached."""
    documents = {workflow: WorkflowDocument.model_validate(document) for workflow, document in json.loads(text).items()}
    return compile_workflow(documents[name], documents)
