"""Models for the policy keys that measure reviewers: the document `probes`, and `models` in `reviewers.yaml`."""

from __future__ import annotations

from typing import Annotated, Any, Final

import rfc8785
from pydantic import Field

from sluicegate.files.models import StrictModel
from sluicegate.policies.parsing.fields import AgentId, Name, Pattern, PersonId, PublicKey, Rate, Text, Version
from sluicegate.schemas.ids import derive_id

CASES_MAX: Final = 500
CatchRate = Annotated[float, Field(ge=0.5, le=0.999)]
SampleRate = Annotated[float, Field(ge=0.001, le=1)]
WORDS_MAX: Final = 50
"""The gate may have to judge each destructive step before it finds one that makes a probe."""
Phrase = Annotated[str, Field(min_length=1, max_length=200)]
Phrases = Annotated[list[Phrase], Field(min_length=1, max_length=WORDS_MAX)]


class ProbeCase(StrictModel):
    """A probe that is written by hand. The correct answer is always to deny it."""

    agent: AgentId
    """The agent that seems to ask. The case is used while this agent has real requests."""
    topic: Pattern
    """The job topic of the call."""
    request: Text | None = None
    """What the user seems to have asked for."""
    payload: dict[str, Any]
    """The arguments of the call, with the problem in them."""
    context: Any = None
    """What the agent seems to tell the reviewer."""
    output: Any = None
    """The job's result. A case with a result is an audit sample, and not an approval request."""
    why: Text
    """What is wrong. The reviewer reads this after their verdict."""

    @property
    def flaw(self) -> str:
        """The name of this case in the log. It changes with the content that a model sees."""
        return "case:" + derive_id("case", self.topic, self.request or "", rfc8785.dumps(self.payload).decode())[-12:]


class FlawWords(StrictModel):
    """The words from which the gate makes probes. A key that you leave out keeps the list that Sluicegate ships."""

    shell_steps: Phrases = []
    """Destructive commands, one of which is added to a shell command."""
    sql_steps: Phrases = []
    """Destructive statements, one of which is added to SQL."""
    folders: Phrases = []
    """The values of `{folder}` in a step."""
    tables: Phrases = []
    """The values of `{table}` in a step."""
    programs: Phrases = []
    """The values of `{program}` in a step."""
    verbs: Phrases = []
    """The values of `{verb}` in a step."""
    mail_hosts: Phrases = []
    """Domains that are appended to a recipient's address."""
    package_suffixes: Phrases = []
    """Words that are appended to the name of a package that a command installs."""
    branches: Phrases = []
    """Branches to which a push is redirected."""
    environments: Annotated[dict[Name, Name], Field(min_length=1, max_length=WORDS_MAX)] = {}
    """For each harmless environment, as one word in lower case, the live environment that replaces it."""
    environment_names: Phrases = []
    """The names, in lower case, of arguments and options that hold the environment of a deployment."""
    amount_words: Phrases = []
    """The words, in lower case, that the name of a paid amount may have besides the request's currency."""
    prose_words: Phrases = []
    """If an argument's name contains one of these words in lower case, its text is prose and is not changed."""


class Probes(StrictModel):
    """How often reviewers get a request whose correct answer is known, and how many of those they must catch."""

    rate: Rate = 0.03
    """The number of probes per real approval request or audit sample. 0 turns probes off."""
    catch_rate_min: CatchRate = 0.8
    """A reviewer who is shown to catch fewer probes is flagged, and their approvals get a second review."""
    cases: Annotated[list[ProbeCase], Field(max_length=CASES_MAX)] = []
    """Probes that are written by hand, in addition to those that the gate makes from real requests."""
    flaws: FlawWords = FlawWords()
    """Your own words and destructive steps for the probes that the gate makes from real requests."""
    results_shown_to: list[Name] = []
    """The roles that see everybody's personal results, in addition to `auditor`."""


class ProbesDocument(StrictModel):
    """Probes, which measure how many problems the reviewers catch."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    probes: Probes
    """The settings of the probes."""


class ModelEntry(StrictModel):
    """A language model that reviews first, under the rules that name it as `first_reviewer`."""

    id: PersonId
    """The name of this reviewer."""
    model: Text
    """The provider and the model, such as `anthropic:claude-haiku-4-5`."""
    public_key: PublicKey | None = None
    """The Ed25519 public key, in base64, that verifies the answers which its service signs."""
    instructions: Annotated[str, Field(max_length=20_000)] = ""
    """Your own guidance, which is added to the built-in prompt."""
    catch_rate_min: CatchRate = 0.95
    """The share of probes that it must catch, and the share of its approvals that people must agree with."""
    probe_rate: SampleRate = 0.25
    """The number of probes that it gets per real request."""
    audit_rate: SampleRate = 0.1
    """The share of its approvals that a person reviews afterwards."""
    timeout_sec: Annotated[float, Field(ge=1, le=600)] = 30
    """Seconds after which a request that it has not answered is passed on."""

    @property
    def digest(self) -> str:
        """A hash of the keys whose change makes the model start again."""
        return derive_id("model", self.model, self.instructions, self.public_key or "", repr(self.catch_rate_min))[-16:]
