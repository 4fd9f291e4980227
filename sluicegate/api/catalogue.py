"""What the active policy lets agents ask for. Pure. It only spares the gate mistakes: the gate judges every job."""

from __future__ import annotations

import hashlib
import json
from functools import lru_cache
from typing import Any, Final

from sluicegate.api.jobs.delegate import Declined
from sluicegate.api.models import RunBy, Tool, Tools
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import DEFAULT_LAYER, compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.files.faults import suggest
from sluicegate.schemas.files.names import misspelt_names
from sluicegate.schemas.ids import AGENT_POOL

NAME_CHARS_MAX: Final = 64


class Catalogue:
    """The agents and actions of one published policy, from its ``documents`` as JSON."""

    def __init__(self, documents: str) -> None:
        bundle = parse_documents(json.loads(documents))
        self.documents, self.policy = documents, compile_bundle(bundle)
        self._actions = [entry for entry in bundle.actions.actions if not entry.is_only_title]
        self._described = list(dict.fromkeys(topic for entry in self._actions for topic in entry.topics))
        rules = [rule for layer in bundle.layers.values() for rule in layer.document.rules]
        ruled = [topic for rule in rules for topic in rule.match.topics or ()]
        self._known = {topic: Glob(topic) for topic in (*self._described, *ruled)}

    def run_by(self, topic: str) -> RunBy:
        """Who runs the jobs of a topic."""
        return "agent" if self.policy.action(topic).pool == AGENT_POOL else "worker"

    def is_observed(self, agent_id: str, topic: str) -> bool:
        """Whether an agent's jobs of a topic are in observe mode."""
        return self.policy.action(topic).is_observed or self.policy.only_observed(self.policy.class_of(agent_id))

    def is_unmentioned(self, agent_id: str, topic: str) -> bool:
        """Whether no action names a topic, and no enforced rule holds or denies it."""
        subject = Subject(topic, (), agent_id, self.policy.class_of(agent_id))
        judgement = self.policy.judge(subject)
        is_stopped = judgement.decision != "ALLOW" and any(rule.layer != DEFAULT_LAYER for rule in judgement.rules)
        return not is_stopped and not any(self._known[described].matches(topic) for described in self._described)

    def check(self, agent_id: str, topic: str, payload: Any) -> None:
        """Raises Declined for a topic that no action or rule names, or a payload that breaks its enforced schema."""
        if (misspelt := misspelt_names(topic, ())) is not None:
            raise Declined("unknown_topic", misspelt)
        if self._known and not any(glob.matches(topic) for glob in self._known.values()):
            advice = suggest(topic, self._known, listed_max=5)
            raise Declined("unknown_topic", f"the policy has no topic `{topic}`; add it to `actions.yaml`, or {advice}")
        action = self.policy.action(topic)
        fault = None if "payload_schema" in action.observed_fields else action.fault(payload)
        if fault is not None and not self.policy.only_observed(self.policy.class_of(agent_id)):
            text = f"the payload does not fit the schema of `{topic}`: {fault}"
            raise Declined("unfit_payload", f"{text}; `GET /v1/tools` shows the schema")

    def tools(self, agent_id: str) -> Tools:
        """The actions as tool definitions."""
        found: dict[str, Tool] = {}
        for topic in self._described:
            fitting = [each for each in self._actions if any(self._known[own].matches(topic) for own in each.topics)]
            name = topic.removeprefix("job.").replace(".", "_").replace("*", "any")
            if name in found or len(name) > NAME_CHARS_MAX:
                name = f"{name[: NAME_CHARS_MAX - 9]}_{hashlib.sha256(topic.encode()).hexdigest()[:8]}"
            found[name] = Tool(
                name=name,
                topic=topic,
                description=next((each.description for each in fitting if each.description), f"The action {topic}"),
                input_schema=next((each.payload_schema for each in fitting if each.payload_schema), {"type": "object"}),
                run_by=self.run_by(topic),
                observed=self.is_observed(agent_id, topic),
            )
        tools, patterns = ([each for each in found.values() if ("*" in each.topic) == many] for many in (False, True))
        return Tools(agent_id=agent_id, tools=tools, patterns=patterns)


catalogue_of: Final = lru_cache(maxsize=2)(Catalogue)
