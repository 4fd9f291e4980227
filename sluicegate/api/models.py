"""The request and response models of the agent API. Their docstrings appear in the OpenAPI document."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from sluicegate.files.names import AGENT_TAG, ID

WAIT_SEC_MAX: Final = 55
"""Many clients and proxies drop a call after 60 s."""
PARENTS_MAX: Final = 32
JOB_ID: Final = r"^[A-Za-z0-9][A-Za-z0-9_.:@+=-]{0,199}$"
"""Only what can appear in a URL's path as it is."""

Id = Annotated[str, Field(pattern=ID)]
RunBy = Literal["worker", "agent"]
State = Literal[
    "checking", "paused", "waiting", "queued", "ready", "permitted", "running", "output_held",
    "succeeded", "failed", "denied", "expired", "withdrawn", "lapsed", "unknown",
]  # fmt: skip


class Model(BaseModel):
    """Unknown fields and wrong types are errors."""

    model_config = ConfigDict(extra="forbid", strict=True, use_attribute_docstrings=True, defer_build=True)


class Wait(Model):
    """How long a call may take."""

    wait_sec: Annotated[float, Field(ge=0, le=WAIT_SEC_MAX)] = 30
    """How long to wait for people and workers, in seconds. After that the answer is 202, and you ask again."""


class SessionFields(Model):
    """Where a call comes from. Each field counts only where `actions.yaml` says so. They are encrypted in the log."""

    request: str = ""
    """All that the user has written in this conversation; its last 16 kB count. A target that it names is known. If
    you leave it out, the last one that you gave with this `correlation_id` counts."""
    signed_request: str = ""
    """The same as a JWT that a front end has signed for the conversation in `correlation_id`. It can name the user."""
    workspace: str | None = None
    """The folder that the agent was set up to work in."""
    cwd: str | None = None
    """The folder in which this call runs; by default the workspace."""
    more_folders: list[str] = []
    """Further folders of the workspace, such as git worktrees. The first 64 count."""


class Turn(Model):
    """One message of a chat."""

    by: Literal["user", "agent"]
    text: str


class Background(Model):
    """What the agent's framework knows about a call, for reviewers. It never makes a decision less strict.

    A text that is too long is cut. When a call is repeated, its job keeps the first background.
    """

    message: str = ""
    """The user's latest message. It is shown if the job has no other request of the user. No `request_from` trusts it,
    but a rule may test it for phrases."""
    user: str = ""
    """The end user, if no token, signed request or `on_behalf_of` names one. A name that is no id is hashed."""
    reason: str = ""
    """What the model said when it made the call. It becomes the key `reason` of the context, unless that has one."""
    dialogue: list[Turn] = []
    """What the user and the agent said just before `message`, oldest first. It becomes `dialogue` in the context."""
    agents: list[str] = []
    """The framework's agents through which the work came, the outermost first. It becomes `agents` in the context."""
    parent: str = ""
    """The `as_parent` of the job within which this call is made. It is added to `parents`."""
    tool: dict[str, Any] = {}
    """The tool's `description` and `inputSchema`, from which `sluicegate dev` proposes a rule for a new tool."""


class Start(Wait):
    """A call that is ready to run a job itself."""

    claim: Id | None = None
    """A random id for this attempt to run the job. Only the first claim gets the permission. It gets it again if you
    repeat the request because its answer was lost. Without a claim the permission is sent only once. Never use one for
    a second run: with the claim, content and folders of a running job, you get that job, whatever your `job_id`."""
    topic: Annotated[str, Field(min_length=1, max_length=200)] | None = None
    """The topic of the function that you are about to run. If the job has another, you get `id_reused` and no
    permission. Always give it if the job's id comes from a model or from a saved run."""
    payload: Any = None
    """The payload again. It is needed if it was so large that the log has only the hash of a part."""
    session: SessionFields | None = None
    """Where you are about to run it. If this has a `workspace`, a `cwd` or `more_folders`, even as null or empty, and
    the job was judged for other folders, you get `id_reused` and no permission. `more_folders` may have changed, unless
    the call needs a folder that is now missing. If its `signed_request` names a user, you reach only their jobs."""


class CallTerms(Model):
    """What affects the decision about a call besides its arguments. Calls join only if all of this is equal."""

    tool_definition: dict[str, Any] | None = None
    """The tool as its MCP server lists it now. If the policy has recorded another definition, a person decides."""
    question: Annotated[str, Field(min_length=1, max_length=2_000)] | None = None
    """Ask a person to approve the job even if the policy does not, with this question."""
    confidence: Annotated[float, Field(ge=0, le=1)] | None = None
    """How sure the agent is, from 0 to 1. It can only make the gate stricter."""
    risk_tags: Annotated[list[Annotated[str, Field(pattern=AGENT_TAG)]], Field(max_length=32)] = []
    """Tags to add to those that the policy gives the topic."""
    on_behalf_of: Id | None = None
    """The user for whom the agent acts. The user of your token, or of a signed request, takes precedence."""
    parents: Annotated[list[Id], Field(max_length=PARENTS_MAX)] = []
    """The jobs that led to this one, each as `job:AGENT/ID`. Their agents' levels, pauses and denials bind it too."""
    user_can_confirm: bool = False
    """Whether you can ask your user. Where the policy accepts that, the answer then has a `user_question`."""


class Submission(CallTerms, Start):
    """What the agent wants to do."""

    topic: Annotated[str, Field(min_length=1, max_length=200, examples=["job.report.read"])]
    """The kind of action. `GET /v1/tools` lists them."""
    payload: Any = {}
    """Its arguments, any JSON. They are encrypted in the log."""
    payload_types: Any = None
    """Any JSON that says which types the payload's values have in your language. It comes back with the permission."""
    job_id: Annotated[str, Field(pattern=JOB_ID)] | None = None
    """Your own id for the job, or one from `POST /v1/calls`. With the same id, topic, payload and tags you get the same
    job, so it is safe to repeat the request. Without an id, a call joins an identical call of its conversation as
    `POST /v1/calls` describes, and a call without a `correlation_id` is always a new job."""
    can_look_up: bool = False
    """Whether your program answers this job's `lookup`, now and after every wait. If not, a lookup with
    `lookup_by: application` fails, and a person decides. The model must not be able to set this."""
    context: Any = None
    """Any JSON that helps a reviewer decide. It is shown as the agent's own words."""
    correlation_id: Id | None = None
    """The run or conversation that the job belongs to. A reviewer's denial stands for identical calls in it."""
    session: SessionFields | None = None
    """What the user has asked for, and the workspace. The model must not be able to write these."""
    background: Background | None = None
    """What the agent's framework knows about the call."""


class CallLookup(CallTerms):
    """A tool call whose job is to be found. Give each field the value with which you will submit the call."""

    topic: Annotated[str, Field(min_length=1, max_length=200, examples=["job.report.read"])]
    """The kind of action."""
    payload: Any = {}
    """Its arguments. The order of their keys does not matter."""
    correlation_id: Id | None = None
    """The conversation. All calls with one token that name none form a conversation, until it is idle for 30
    minutes."""
    session: SessionFields | None = None
    """The folders in which the call runs, and the signed request if that names the user."""
    background: Background | None = None
    """Only its `user` counts here."""
    call_id: Id | None = None
    """An id that the model's host gave the call, if there is one. Calls with different ids are separate jobs."""
    prefix: Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9_.:@+=-]{0,139}$")] = "call-"
    """How the job's id begins. Calls with different prefixes are separate jobs."""


class FoundJob(Model):
    """The job of a tool call."""

    job_id: str
    """Submit the call with this id."""
    correlation_id: str
    """Submit the call with this conversation."""
    exists: bool
    """Whether an identical call has submitted this job already."""


class Cancellation(Model):
    """A caller that has given up."""

    claim: Id
    """The claim with which you have submitted or started the job."""
    has_started: bool = False
    """Whether you have begun to run the job yourself. If not, a permission that was on its way to you is given back."""


class ConversationEnd(Model):
    """A conversation that will not be resumed."""

    correlation_id: Id
    """The id of the conversation."""
    on_behalf_of: Id | None = None
    """If your token has no user, and several users have this id for a conversation: the one for whom it ends."""


class Withdrawn(Model):
    """What the end of a conversation has done."""

    withdrawn: list[str]
    """The ids of the jobs that were withdrawn."""


class Report(Wait):
    """The outcome of a job that the agent ran itself."""

    output: Any
    """What it returned, any JSON. For a failure: `{"error": {"type": ..., "message": ...}}`."""
    succeeded: bool = True
    """False if it ended with an error, or if you did not run it after all."""
    interrupted: bool = False
    """True if the user cancelled or refused the call, the framework interrupted or deferred it, or you could not obey a
    constraint. The job has not succeeded then, and counts neither for nor against the agent."""


class Reply(Model):
    """The agent's answer to a reviewer."""

    answer: Any
    """A text, or any JSON."""


class UserAnswer(Model):
    """What became of a `user_question`."""

    answer: Literal["confirmed", "declined", "nobody"]
    """What the user said. With `nobody`, if they could not be asked, the job goes to the reviewers."""


class Facts(Model):
    """Your program's answer to a `lookup`."""

    lookup_id: Id
    """The id in the `lookup`."""
    facts: Any = None
    """An object with a value for each fact. It may also have `details` for the reviewer, and the `recipient`."""
    error: str | None = None
    """Why the lookup has failed, instead of `facts`. The reviewer sees its first 1,000 characters."""
    session: SessionFields | None = None
    """If its `signed_request` names a user, you reach only their jobs."""


class LookupRequest(Model):
    """The facts that the gate needs from your program before it can decide."""

    lookup_id: str
    """Send this with your answer."""
    topic: str
    """The job's topic."""
    payload: Any
    """The arguments to look up. The agent has chosen them, and a person may have edited them."""
    facts: dict[str, Literal["number", "boolean", "text"]]
    """The type of each fact that you must return."""
    on_behalf_of: str | None
    """The job's end user."""
    is_user_authenticated: bool
    """Whether a token or a front end has named that user. If not, the agent has only claimed the user."""
    timeout_sec: float
    """For how many more seconds the gate waits for the answer."""


class JobStatus(Model):
    """The status of a job."""

    job_id: str
    """The id of the job. It is valid at every instance of the agent API."""
    state: State
    """Not ended: `checking`: the gate waits for a lookup or a scanner, so answer the `lookup` or else ask again;
    `waiting` for a person; `paused` by an operator; `queued` for a worker; `ready` for you to start;
    `permitted`: run it now and report the output; `running` in a worker or under another claim; `output_held` for a
    person. Ended: `succeeded`; `failed`; `denied`; `expired` (nobody answered); `withdrawn`; `lapsed` (no worker took
    it); `unknown` (it started, and nobody reported its end)."""
    done: bool
    """Whether the job has ended."""
    message: str
    """For the model: the job's state, and what the model may do next. It names no rule."""
    notice: str | None = None
    """For the model, in addition to the output: that a reviewer has changed the call, or that it has joined another."""
    has_run: bool | None = None
    """If it has ended: whether the tool was called. Null means that it may have been. Retry freely only after false."""
    reason: str | None = None
    """For your logs: why, in the words of policy or of a person. Do not show it to the model."""
    run_by: RunBy | None = None
    """Who runs the job; null until it is judged. For `agent`, Sluicegate cannot enforce what runs."""
    payload: Any = None
    """If `permitted`: the arguments to run it with. A person may have edited them."""
    payload_types: Any = None
    """If `permitted`: as submitted."""
    as_parent: str | None = None
    """If `permitted`: how a call that is made within this job names it, as `job:AGENT/ID`."""
    constraints: dict[str, Any] | None = None
    """If `permitted`: the limits to obey. If you cannot obey one, do not run the job, and report a failure."""
    met_constraints: list[str] | None = None
    """If `permitted`: the `constraints` that the gate has checked against the looked-up facts, so you need not."""
    facts: dict[str, Any] | None = None
    """If `permitted`: the facts from your program on which it was granted; a missing one is null. Not for the model."""
    lookup: LookupRequest | None = None
    """If `checking`: what your program must look up and send to `facts`. Do not show it to the model."""
    output: Any = None
    """If it has ended: the output after review. This is what the model may read."""
    review: Literal["passed", "redacted", "withheld", "incomplete"] | None = None
    """What review did to the output; null if there is none. `incomplete`: review has released it, but the log has only
    the hash of a part. Whoever has the output gets all of it by repeating the report."""
    interrupted: bool = False
    """Whether its report said `interrupted`. To try the call again, submit a new job, but see `has_run`."""
    reviewer_question: str | None = None
    """What a reviewer wants to know before deciding."""
    user_question: str | None = None
    """If `waiting`: show this with the call to your user, never to the model, and send their answer to `confirm`."""


class Tool(Model):
    """One kind of action, as a tool definition for a model."""

    name: str
    """A name that model providers accept."""
    topic: str
    """What to submit. In a pattern, `*` stands for any characters."""
    description: str
    """What it does."""
    input_schema: dict[str, Any]
    """JSON Schema of the payload."""
    run_by: RunBy
    """Who runs it."""
    observed: bool
    """Whether it is in observe mode: its rules only record, and protect nothing yet."""


class Tools(Model):
    """What an agent may ask for. The gate still judges each job."""

    agent_id: str
    """The agent that the token belongs to."""
    tools: list[Tool]
    """Actions with one exact topic."""
    patterns: list[Tool]
    """Actions for every topic that fits a pattern."""
