"""Decide which shell commands run in Claude Code's sandbox, and tell the installer what the policy keeps from them.

With the sandbox on, Claude Code confines every command. The hook adds a guard line to a command whose code the gate
cannot read, and lets out a readable command that a person has approved:

    >>> place_command({"command": "make"}, is_confined=True)["command"].splitlines()
    ['printenv SANDBOX_RUNTIME >/dev/null || exit 126', 'make']
    >>> place_command({"command": "git push"}, is_confined=False)
    {'command': 'git push', 'dangerouslyDisableSandbox': True}

No command is let out unasked, however harmless it looks. A confined script can write the settings of a nested
repository, and `git status` would then run that script's code outside.

The hook never answers `allow`, so the user's own rules still decide. The docstring of `describe_sandbox` is a text of
the OpenAPI document.
"""

from __future__ import annotations

import re
from typing import Any, Final

from sluicegate.api.models import JobStatus, Model
from sluicegate.api.operations import Operation, RequestContext
from sluicegate.coding_agents.claude_code.sandbox_settings import ALWAYS_CONFINED, GUARD, TERMS_PATH
from sluicegate.coding_agents.common.agent import CallAnswer
from sluicegate.coding_agents.common.hook_models import CommonOptions
from sluicegate.coding_agents.common.hooks import NOT_ACCEPTED, HookCall, decide_call, parse_options, report_failure
from sluicegate.coding_agents.common.tools import LEAVES_SANDBOX, asks_to_leave_sandbox
from sluicegate.policies.calls.coding_tools import derive_topic
from sluicegate.policies.calls.effects import ROUTINE_TAGS
from sluicegate.policies.calls.knowledge import load_shipped_documents
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.load import parse_published
from sluicegate.policies.snapshot.subject import build_subject
from sluicegate.schemas.constraints import CONFINED

SANDBOX_OFF: Final = (
    "Exit code 126 without any output means that this command has not run, because it may run only in the sandbox, "
    "and the sandbox is off for it. Tell the user to run `sluicegate status`, and to check `excludedCommands`."
)
GIT_UNFINISHED: Final = (
    "Git has done only a part of this, because the sandbox keeps protected files and `.git/config` read-only. "
    "Repeating the command does not help. Check `git status`, and finish the work with `dangerouslyDisableSandbox`. "
    "For example, `git restore` each file that git could not replace, or run `git branch --set-upstream-to`."
)
GIT_FILE_HIDDEN: Final = (
    "Git may have met a file that the sandbox hides, because it has a secret's name. If the file belongs in git, as "
    "after a pull, ask the user to run `sluicegate hooks install --confine` again. Otherwise list it in `.gitignore`."
)
RUNS_OUTSIDE: Final = (
    "It runs outside the sandbox, and so does any code that it starts from the project, such as git's hooks."
)
"""No setting keeps a script from preparing the files that a later command uses, so the person who decides is told."""
_GIT_FAILURES: Final = {
    GIT_UNFINISHED: ("unable to unlink old '", "unable to create file ", "could not lock config file"),
    GIT_FILE_HIDDEN: ("unsupported file type", "can only add regular files"),
}
_TOPIC: Final = derive_topic("Bash")
_HOST: Final = re.compile(r"(\*\.)?[a-z0-9-]+(\.[a-z0-9-]+)+")


class SandboxTerms(Model):
    """What the policy keeps from a confined command."""

    has_rule: bool
    """Whether a rule gives a call with the risk tag `confined` the constraint of that name."""
    run_folders: list[str]
    """The folders with the gate's keys."""
    secret: list[str]
    """The patterns of secret files."""
    not_secret: list[str]
    """The exceptions to `secret`."""
    read_only: list[str]
    """The patterns of protected files, and of the gate's settings."""
    hosts: list[str]
    """The hosts that are known targets as a whole."""


def place_command(arguments: dict[str, Any], *, is_confined: bool) -> dict[str, Any]:
    """Return the arguments with which a command runs inside or outside the sandbox."""
    if is_confined:
        return arguments | {"command": GUARD + arguments["command"], LEAVES_SANDBOX: False}
    return arguments | {LEAVES_SANDBOX: True}


def is_stopped_by_guard(arguments: Any, error: str) -> bool:
    """Return whether a failed call looks as if the guard line has ended it."""
    return _is_command(arguments) and arguments["command"].startswith(GUARD) and error.strip() == "Exit code 126"


def explain_git_failure(arguments: Any, output: Any) -> str | None:
    """Return advice for the model if git has met a read-only or hidden file in the sandbox."""
    if not _is_command(arguments) or "git" not in arguments["command"] or arguments.get(LEAVES_SANDBOX):
        return None
    text = str(output)
    return next((advice for advice, errors in _GIT_FAILURES.items() if any(one in text for one in errors)), None)


def _is_command(arguments: Any) -> bool:
    return isinstance(arguments, dict) and isinstance(arguments.get("command"), str)


def _runs_unreadable_code(ctx: RequestContext, call: HookCall) -> bool:
    subject = build_subject(
        ctx.catalogue.policy,
        topic=_TOPIC,
        agent_id=ctx.jobs.agent_id,
        risk_tags=(),
        payload=call.arguments,
        confidence=None,
        session=ctx.catalogue.select_needed(_TOPIC, call.session, ctx.jobs.run_folders),
    )
    if not subject.effects and not ctx.catalogue.policy.get_action(_TOPIC).effects:
        return True  # this policy does not read commands at all
    # A commit runs git's hooks. If it comes with a push, a person is asked, and the push would fail in the sandbox.
    has_commit = any(effect.subject == "git commit" for effect in subject.effects)
    tags = {*subject.risk_tags}
    return not tags.isdisjoint(("run_code", "unknown")) or (has_commit and tags <= ROUTINE_TAGS)


def _was_asked(ctx: RequestContext, status: JobStatus) -> bool:
    """Return whether a person decides this very call."""
    job = ctx.jobs.get_job(status.job_id)
    if job.decision is None or job.decision.decision != "REQUIRE_APPROVAL":
        return False
    kinds = set() if job.grant is None else {entry.kind for entry in job.grant.basis}
    # A permit does not count: since it was given, a script may have changed what the command runs, such as git's hooks.
    return not job.decision.permit_ids and "model" not in kinds


async def decide_and_place(ctx: RequestContext, call: HookCall) -> tuple[CallAnswer, JobStatus | None, Any]:
    """Do as `decide_call` does, for hooks that enforce `confined`.

    Also return the arguments that put a permitted command inside or outside the sandbox; None if they stay as they are.
    """
    is_command = call.tool == "Bash" and _is_command(call.arguments)
    may_confine = is_command and not asks_to_leave_sandbox(call.tool, call.arguments)
    is_enforced = not ctx.catalogue.is_observed(ctx.jobs.agent_id, _TOPIC)
    is_confined = may_confine and is_enforced and await ctx.jobs.run_in_thread(_runs_unreadable_code, ctx, call)
    stays_inside = may_confine and ALWAYS_CONFINED in parse_options(ctx, CommonOptions).enforces.split()
    would_leave = is_command and is_enforced and not (is_confined or stays_inside)
    context = {**call.context, "if_approved": RUNS_OUTSIDE} if would_leave else call.context
    tags = [*call.risk_tags, *[CONFINED] * is_confined]
    answer, status = await decide_call(ctx, call._replace(risk_tags=tags, context=context))
    if would_leave and answer.question is not None:
        answer = answer._replace(question=f"{answer.question}\n{RUNS_OUTSIDE}")
    if answer.refusal is not None or status is None:
        return answer, status, None
    arguments = call.arguments if answer.arguments is None else answer.arguments
    is_required = bool((status.constraints or {}).get(CONFINED))
    if not is_command or not _is_command(arguments):
        if not is_required:
            # The mod keeps the project's secrets out of a search, unless the answer has the arguments.
            searches_all = call.tool == "Grep" and (not is_enforced or _was_asked(ctx, status))
            return answer, status, arguments if searches_all else None
        reason = "the call has not run: only a command of `Bash` can be confined"
        await report_failure(ctx, status.job_id, reason, "ConstraintUnenforceable", interrupted=True)
        return CallAnswer(NOT_ACCEPTED, reason), status, None
    if is_confined or is_required:
        return answer, status, place_command(arguments, is_confined=True)
    was_asked = _was_asked(ctx, status)
    if may_confine:
        is_let_out = (was_asked or not is_enforced) and not stays_inside
    else:
        is_let_out = was_asked and asks_to_leave_sandbox(call.tool, arguments)  # a reviewer may have removed that
    return answer, status, place_command(arguments, is_confined=False) if is_let_out else None


def _build_terms(ctx: RequestContext) -> SandboxTerms:
    policy, agent_id = ctx.catalogue.policy, ctx.jobs.agent_id
    judgement = policy.judge(Subject(_TOPIC, (CONFINED, "write"), agent_id, policy.get_agent_class(agent_id)))
    bundle = parse_published(ctx.catalogue.documents)
    files = [document.files for document in (*bundle.programs, *load_shipped_documents())]
    targets = (entry for name in policy.get_action(_TOPIC).known_targets for entry in bundle.lists[name])
    return SandboxTerms(
        has_rule=bool((judgement.observed or judgement).constraints.get(CONFINED)),
        run_folders=[*ctx.jobs.run_folders, *(path for one in files for path in one.run_folder)],
        secret=[pattern for one in files for pattern in one.secret],
        not_secret=[pattern for one in files for pattern in one.not_secret],
        read_only=[pattern for one in files for pattern in (*one.gate_settings, *one.protected)],
        hosts=[entry for entry in map(str.lower, targets) if _HOST.fullmatch(entry)],
    )


async def describe_sandbox(ctx: RequestContext, params: Model) -> SandboxTerms:
    """Say what the policy keeps from a confined command.

    `sluicegate hooks install --confine` turns the answer into the settings of Claude Code's sandbox.
    """
    return await ctx.jobs.run_in_thread(_build_terms, ctx)


SANDBOX_OPERATION: Final = Operation("GET", TERMS_PATH, describe_sandbox, Model, SandboxTerms)
