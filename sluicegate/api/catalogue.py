"""What the agent API needs to know about the actions of the active policy. Pure.

`Catalogue.list_tools` turns actions into tool definitions for a model. For example, the topic `job.support.refund`
becomes the tool `support_refund`, with the action's payload schema.

`Catalogue.check` refuses a misspelt topic or an invalid payload before it is submitted, with advice for the caller.
This check only catches mistakes early. The gate still judges every job.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import Any, Final

import msgspec

from sluicegate.api.jobs.agent_jobs import Declined
from sluicegate.api.models import RunBy, Tool, Tools
from sluicegate.clients.jobs.intents import fit_session
from sluicegate.files.faults import suggest
from sluicegate.files.names import check_topic_and_tags
from sluicegate.policies.documents.calls import ADAPTER
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import DEFAULT_LAYER, compile_bundle, compile_published
from sluicegate.policies.snapshot.load import parse_published
from sluicegate.policies.snapshot.subject import build_subject, find_place
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.session import SHORTENED, Session
from sluicegate.schemas.snapshot_parts import Parts

NAME_CHARS_MAX: Final = 64
SHOWN_CHARS_MAX: Final = 1_000
"""How many characters of the user's request a call carries if no rule reads them, but reviewers may."""


class Catalogue:
    """The agents and actions of one published policy, from its ``documents`` as JSON and its ``parts``."""

    def __init__(self, documents: str, parts: Parts = ()) -> None:
        self.documents = (parts[0] if parts else None) or documents
        """The policy as JSON, for the review of outputs. Its list of agents may be empty."""
        bundle = parse_published(self.documents)
        self.policy = compile_published(documents, parts) if parts else compile_bundle(bundle)
        self._actions = [entry for entry in bundle.actions.actions if not entry.is_only_title]
        topics = [topic for entry in self._actions for topic in entry.topics]
        self._action_topics = list(dict.fromkeys([*topics, *sorted(self.policy.workflows.topics)]))
        self._measures_reviewers = bool(self.policy.desk.probes.rate or self.policy.desk.models)
        trusts_adapter = any(ADAPTER in (entry.request_from or ()) for entry in self._actions)
        self.reads_requests = self._measures_reviewers or trusts_adapter or self.policy.tests_messages
        """Whether any action uses the user's request as an adapter reports it."""
        rules = [rule for layer in bundle.layers.values() for rule in layer.document.rules]
        rule_topics = [topic for rule in rules for topic in rule.match.topics or ()]
        self._globs = {topic: Glob(topic) for topic in (*self._action_topics, *rule_topics)}
        self._names_topics = bool(topics or rule_topics)

    def get_run_by(self, topic: str) -> RunBy:
        """Return who runs the jobs of a topic: the agent or a worker."""
        return "agent" if self.policy.get_action(topic).pool == AGENT_POOL else "worker"

    def is_observed(self, agent_id: str, topic: str) -> bool:
        """Whether an agent's jobs of a topic are in observe mode."""
        return self.policy.get_action(topic).is_observed or self.policy.is_only_observed(
            self.policy.get_agent_class(agent_id)
        )

    def is_unmentioned(self, agent_id: str, topic: str) -> bool:
        """Whether no action names a topic, and no enforced rule holds or denies it."""
        subject = Subject(topic, (), agent_id, self.policy.get_agent_class(agent_id))
        judgement = self.policy.judge(subject)
        is_stopped = judgement.decision != "ALLOW" and any(rule.layer != DEFAULT_LAYER for rule in judgement.rules)
        return not is_stopped and not any(self._globs[pattern].matches(topic) for pattern in self._action_topics)

    def keeps_request(self, topic: str) -> bool:
        """Return whether a job carries the user's request. Probes and models need it, even if no rule trusts it."""
        if bool(self.policy.list_message_tags(topic)):
            return True
        sources = self.policy.get_action(topic).request_from
        return ADAPTER in sources if sources else self._measures_reviewers

    def select_needed(self, topic: str, session: Session, run_folders: tuple[str, ...]) -> Session:
        """Return only the parts of a session that matter for a topic, so that the log keeps no needless text of users.

        A call with paths also gets ``run_folders``, so the gate protects them whether or not the policy names them.
        """
        action = self.policy.get_action(topic)
        has_targets = action.targets or any(entry.kind in ("shell", "fetch_url") for _, entry in action.effects)
        has_paths = action.effects or action.text_facts
        tests_message = bool(self.policy.list_message_tags(topic))
        needs_whole_request = has_targets or self._measures_reviewers or tests_message
        needs_signed_request = tests_message or (needs_whole_request and action.request_from)
        if needs_whole_request:
            request = session.request
        elif action.only_reads:
            request = ""
        elif len(session.request) <= SHOWN_CHARS_MAX:
            request = session.request
        else:
            # Without targets, no rule reads the user's request. Reviewers still get its end, as the call can do harm.
            request = SHORTENED + session.request[-SHOWN_CHARS_MAX:]
        may_touch_files = any(entry.kind not in ("sql", "fetch_url") for _, entry in action.effects)
        return Session(
            request=request if self.keeps_request(topic) else "",
            signed_request=session.signed_request if needs_signed_request else "",
            workspace=session.workspace if has_paths else None,
            cwd=session.cwd if has_paths else None,
            hook_files=session.hook_files if may_touch_files else (),
            run_folders=run_folders if may_touch_files else (),
            more_folders=session.more_folders if has_paths and action.workspace == ADAPTER else (),
        )

    def has_same_folders(self, topic: str, current: Session, judged: Session, payload: Any) -> bool:
        """Return whether a call that the gate has judged in one session may run in the current one.

        The workspace and the working folder must be the same. The further folders change whenever somebody adds or
        removes a worktree, so they may differ, unless the gate would read the payload differently without those that
        are gone.
        """
        action = self.policy.get_action(topic)
        current, judged = (fit_session(self.select_needed(topic, session, ())) for session in (current, judged))
        now, then = find_place(action, current), find_place(action, judged)
        if (now.workspace, now.cwd) != (then.workspace, then.cwd):
            return False
        remaining = tuple(folder for folder in then.more_folders if now.contains(folder))
        if remaining == then.more_folders:
            return True
        before, after = (
            build_subject(
                self.policy, topic=topic, agent_id="", risk_tags=(), payload=payload, confidence=None, session=session
            )
            for session in (judged, msgspec.structs.replace(judged, more_folders=remaining))
        )
        return before == after

    def check(self, agent_id: str, topic: str, payload: Any) -> None:
        """Raise Declined for a topic that no action or rule names, or a payload that breaks its enforced schema."""
        if (misspelt := check_topic_and_tags(topic, ())) is not None:
            raise Declined("unknown_topic", misspelt)
        if self._names_topics and not any(glob.matches(topic) for glob in self._globs.values()):
            advice = suggest(topic, self._globs, listed_max=5)
            raise Declined("unknown_topic", f"the policy has no topic `{topic}`; add it to `actions.yaml`, or {advice}")
        action = self.policy.get_action(topic)
        fault = None if "payload_schema" in action.observed_fields else action.find_schema_violation(payload)
        if fault is not None and not self.policy.is_only_observed(self.policy.get_agent_class(agent_id)):
            wrong_type = action.payload_schema.explain_wrong_type(payload) if action.payload_schema else None
            text = f"the payload does not fit the schema of `{topic}`: {wrong_type or fault}"
            raise Declined("unfit_payload", f"{text}; correct the arguments. The schema is in the list of tools")

    def list_tools(self, agent_id: str) -> Tools:
        """List the actions, and the workflows that an agent may start, as tool definitions."""
        by_name: dict[str, Tool] = {}
        for topic in self._action_topics:
            workflow = self.policy.workflows.find_by_topic(topic)
            if workflow is not None and not self.policy.can_call_workflow(agent_id, topic):
                continue
            description = f"The action {topic}" if workflow is None else f"Run the workflow {workflow}"
            matching = [
                action
                for action in self._actions
                if any(self._globs[pattern].matches(topic) for pattern in action.topics)
            ]
            name = topic.removeprefix("job.").replace(".", "_").replace("*", "any")
            if name in by_name or len(name) > NAME_CHARS_MAX:
                name = f"{name[: NAME_CHARS_MAX - 9]}_{hashlib.sha256(topic.encode()).hexdigest()[:8]}"
            by_name[name] = Tool(
                name=name,
                topic=topic,
                description=next((action.description for action in matching if action.description), description),
                input_schema=next(
                    (action.payload_schema for action in matching if action.payload_schema), {"type": "object"}
                ),
                run_by=self.get_run_by(topic),
                observed=self.is_observed(agent_id, topic),
            )
        tools = [tool for tool in by_name.values() if "*" not in tool.topic]
        patterns = [tool for tool in by_name.values() if "*" in tool.topic]
        return Tools(agent_id=agent_id, tools=tools, patterns=patterns)


get_catalogue: Final = lru_cache(maxsize=4)(Catalogue)
