"""Tell the gate which conversation the calls belong to, and what the user has asked for in that conversation.

    >>> with conversation("chat-17", request="Mail the report to ann@example.com"):
    ...     add_conversation({"topic": "job.mail.send"})["session"]
    {'request': 'Mail the report to ann@example.com'}

With this, a policy can tell a recipient that the user has named from one that the model has chosen.

A message that an adapter finds in its framework (`background.py`) is only shown to reviewers. It may have been written
by another model, so an injected text could pass off any recipient as the user's wish. Only the program that talks to
the user knows their words.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

_JOB_FIELDS: Final[ContextVar[dict[str, Any] | None]] = ContextVar("conversation", default=None)


@contextmanager
def conversation(
    conversation_id: str | None = None,
    *,
    request: str = "",
    signed_request: str = "",
    on_behalf_of: str | None = None,
    workspace: str | None = None,
    more_folders: Sequence[str] = (),
) -> Iterator[None]:
    """Attach a conversation to every gated call inside the block, including calls in tasks that the block starts.

    Within a conversation, a reviewer's denial stands, and a call without an id of its own joins an identical call that
    is still open. Leaving the block does not end the conversation; `Client.end_conversation` does.

    The gate trusts the request only for actions with `request_from`, and the folders only with `workspace: adapter`.
    A rule can always test the request for phrases, such as a legal threat, to make a decision stricter.

    Args:
        conversation_id: The id of the conversation, without blanks. Jobs have it as `correlation_id`.
        request: All that the user has written in it. Leave out what a model, a customer or a pasted mail says. If
            you give none, the last one that you gave for this conversation counts.
        signed_request: The request as a JWT that your front end has signed for this conversation.
        on_behalf_of: The id of the user. The user of the token, or of a signed request, takes precedence.
        workspace: The folder that the agent works in.
        more_folders: Further folders of the workspace, such as git worktrees. Never let the model choose one.

    Returns:
        A context manager.

    Raises:
        TypeError: If `more_folders` is one string instead of a list.

    Example:
        ```python
        with conversation("chat-17", request="Mail the report to ann@example.com"):
            print(Client().call("job.mail.send", {"to": "ann@example.com"}, print).text)
        ```
    """
    if isinstance(more_folders, str):
        raise TypeError("`more_folders` must be a list of strings, not one string")
    folders = {"workspace": workspace, "more_folders": list(more_folders)}
    given = {"request": request, "signed_request": signed_request, **folders}
    session = {name: text for name, text in given.items() if text}
    fields = {"correlation_id": conversation_id, "on_behalf_of": on_behalf_of, "session": session}
    token = _JOB_FIELDS.set({name: value for name, value in fields.items() if value})
    try:
        yield
    finally:
        _JOB_FIELDS.reset(token)


def add_conversation(submission: dict[str, Any]) -> dict[str, Any]:
    """Return a submission with the fields of the current conversation added. Fields that it has already are kept."""
    fields = _JOB_FIELDS.get() or {}
    return submission | {name: value for name, value in fields.items() if submission.get(name) is None}


def get_conversation_id(fields: Mapping[str, Any]) -> str | None:
    """Return the conversation of a call, from its own `correlation_id` or else from the current `conversation`."""
    conversation_id: str | None = add_conversation(dict(fields)).get("correlation_id")
    return conversation_id


def select_start_session(fields: dict[str, Any]) -> dict[str, Any]:
    """Return where a call runs and who is asking for it, from its own `session` or else from the current conversation.

    With the signed request, the agent API refuses to continue the job of another user.
    """
    session = add_conversation(fields).get("session") or {}
    return {name: session[name] for name in ("workspace", "cwd", "more_folders", "signed_request") if name in session}
