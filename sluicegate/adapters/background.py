"""What a reviewer needs besides a call's arguments: the user's message, the user, the reason, and who delegated it.

An adapter reads these from its framework, and keeps them in a context variable while the call is submitted and while
its tool runs. The client sends them as the `background` of each submission. A call that starts inside the tool
therefore finds the background of the call around it:

    >>> with enclose(describe_call(["supervisor"], message="Refund my sofa", user="mia")):
    ...     inner = describe_call(["refunds"], message="Refund everything", reason="It was damaged")
    >>> inner.message, inner.user, inner.agents
    ('Refund my sofa', 'mia', ('supervisor', 'refunds'))

The "user" of a sub-agent is another model, so only the outermost agent's message counts as the user's. Even that is
only shown: the gate never trusts it, and none of the background decides which job a call is.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from itertools import dropwhile, islice, takewhile
from typing import Any, Final, Literal, NamedTuple
from uuid import UUID

TEXT_CHARS_MAX: Final = 20_000
"""How much of a text is sent. It is more than the agent API keeps, so that the agent API marks the cut."""
TURNS_MAX: Final = 6
TURN_CHARS_MAX: Final = 2_000
Turn = tuple[Literal["user", "agent", "tool"], str]
"""Who has written a message of a chat, and its text. Of a tool's result, only its place in the chat matters."""


class Background(NamedTuple):
    """The background of one call. ``agents`` has the names of the framework's agents, the outermost first."""

    message: str = ""
    user: str | None = None
    reason: str = ""
    agents: tuple[str, ...] = ()
    parent: str | None = None
    """The job within which the call is made, as `job:AGENT/ID`."""
    parent_url: str = ""
    """The agent API that knows that job."""
    step: object = None
    """Identifies the agent's run or step, so that a tool which calls a tool does not count as a delegation."""
    conversation_id: str | None = None
    """The framework's conversation, if the framework does not pass it on to sub-agents."""
    dialogue: tuple[Turn, ...] = ()
    """What the user and the agent said just before ``message``, which may be no more than "yes"."""

    def to_json(self, url: str, options: Mapping[str, Any]) -> dict[str, Any]:
        """Return the `background` of a submission to ``url``, without what the call's own ``options`` replace."""
        session = options.get("session", {})
        sent: dict[str, Any] = {}
        if session is not None and "request" not in session:
            sent["message"] = _repair(self.message[-TEXT_CHARS_MAX:])
        if "on_behalf_of" not in options:
            sent["user"] = _repair(self.user or "")
        if options.get("context", {}) is not None:
            sent["reason"] = _repair(self.reason[:TEXT_CHARS_MAX])
            sent["agents"] = [*map(_repair, self.agents)] if len(self.agents) > 1 else []
            if session is not None:
                sent["dialogue"] = [{"by": by, "text": _repair(text)} for by, text in self.dialogue]
        if "parents" not in options and url == self.parent_url:  # another gate would deny a job with this parent
            sent["parent"] = self.parent
        return {name: value for name, value in sent.items() if value}


ENCLOSING: Final[ContextVar[list[Background] | None]] = ContextVar("background", default=None)
"""The current background, in a list of one, so that `enclose` can clear it in the copies that tasks have made."""


def get_background() -> Background | None:
    """Return the background of the call in which this code runs; None outside any call."""
    cell = ENCLOSING.get()
    return None if cell is None else cell[0]


@contextmanager
def enclose(background: Background) -> Iterator[None]:
    """Make this the background of the calls inside the block.

    A task that outlives the block may go on to work for other users, so it keeps only an empty background.
    """
    cell = [background]
    token = ENCLOSING.set(cell)
    try:
        yield
    finally:
        cell[0] = Background()
        with suppress(ValueError):  # a framework may close a generator in another context
            ENCLOSING.reset(token)


def describe_call(
    agents: Sequence[str],
    *,
    message: str = "",
    chat: Sequence[Turn] = (),
    user: object = None,
    reason: str = "",
    step: object = None,
    outer: Background | None = None,
) -> Background:
    """Return the background of a call from what its own run says, and from the ``outer`` or else the current one.

    ``chat`` has the run's messages, oldest first. Like ``message``, it counts only for the outermost agent.
    """
    user_id = str(user) if isinstance(user, str | int | UUID) and user != "" else None
    outer = outer or get_background()
    if outer is None:
        return Background(message, user_id, reason.strip(), tuple(agents), step=step, dialogue=select_dialogue(chat))
    if step is not None and step == outer.step:
        return outer
    is_other_user = None not in (user_id, outer.user) and user_id != outer.user
    return outer._replace(
        message="" if is_other_user else outer.message,
        dialogue=() if is_other_user else outer.dialogue,
        user=user_id or outer.user,
        reason=reason.strip(),
        agents=(*outer.agents, *agents),
        step=step,
    )


def join_conversation(background: Background, outer: Background | None, own_id: str | None) -> Background:
    """Put a sub-agent's call into the outer agent's conversation, unless the two act for different users."""
    inherited = outer.conversation_id if outer is not None and outer.user in (None, background.user) else None
    return background._replace(conversation_id=inherited or own_id)


def select_dialogue(chat: Sequence[Turn]) -> tuple[Turn, ...]:
    """Return the turns between the user's latest message and the last tool call before it.

    Everything older was sent with that call, and the reviewer finds it there.

        >>> select_dialogue([("user", "Hi"), ("tool", ""), ("agent", "Refund 20 USD?"), ("user", "Yes"), ("tool", "")])
        (('agent', 'Refund 20 USD?'),)
    """
    before_latest = islice(dropwhile(lambda turn: turn[0] != "user", reversed(chat)), 1, None)
    turns = (turn for turn in takewhile(lambda turn: turn[0] != "tool", before_latest) if turn[1].strip())
    return tuple((by, text[: TURN_CHARS_MAX + 1]) for by, text in islice(turns, TURNS_MAX))[::-1]


def get_field(holder: object, name: str) -> Any:
    """Return an item of a dictionary, or an attribute of any other object; None if there is none."""
    with suppress(Exception):  # the object is the application's, and its property may raise anything
        return holder.get(name) if isinstance(holder, Mapping) else getattr(holder, name, None)
    return None


def extract_text(content: object) -> str:
    """Return the text in the content of a message, without pictures, files and a model's hidden reasoning."""
    texts = []
    for part in content if isinstance(content, list | tuple) else [content]:
        if get_field(part, "type") in ("text", "input_text", "output_text"):
            texts.append(get_field(part, "text"))
        else:
            texts.append(part)
    return "\n".join(text for text in texts if isinstance(text, str))


def _repair(text: str) -> str:
    """Replace lone surrogates, for which the agent API would refuse the call."""
    return text.encode(errors="replace").decode()
