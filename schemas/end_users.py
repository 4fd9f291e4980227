"""Say whose job it is: the end user for whom an agent acts, and who vouches for that user.

Conversations, permits and kept processes are shared only between equal users. An agent can claim any name, so a claimed
user is never equal to an authenticated one:

    >>> EndUser("ann", "token") == EndUser("ann", "agent")
    False
"""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol, TypedDict

from sluicegate.schemas.records import UserSource


class NamesUser(Protocol):
    """An event that names an end user."""

    @property
    def on_behalf_of(self) -> str | None: ...
    @property
    def user_source(self) -> UserSource: ...


class UserFields(TypedDict):
    """The fields with which an event names an end user."""

    on_behalf_of: str | None
    user_source: UserSource


class EndUser(NamedTuple):
    """An end user. ``id`` is None if the agent acts for nobody in particular."""

    id: str | None = None
    source: UserSource = "agent"

    @property
    def is_authenticated(self) -> bool:
        """Whether somebody other than the agent vouches for the user."""
        return self.source != "agent"

    @property
    def token_user(self) -> str:
        """The user whose tokens reach this user's jobs at the agent API; empty for the tokens without a user."""
        return (self.id or "") if self.source == "token" else ""

    def is_certainly_not(self, other: EndUser) -> bool:
        """Return whether two users are different people, whatever their agent claims."""
        return self.is_authenticated and other.is_authenticated and self.id != other.id

    def is_selected_by(self, token_user: str, user_id: str | None) -> bool:
        """Return whether a token of ``token_user`` reaches this user, who must also have ``user_id`` if it is given."""
        return self.token_user == token_user and user_id in (None, self.id)

    def qualify(self, name: str) -> str:
        """Return a name that no other user has, for a name such as a conversation's id. No id has a space."""
        return name if self.id is None else f"{name} {self.source} {self.id}"


NO_USER: Final = EndUser()


def get_user(event: NamesUser) -> EndUser:
    """Return the end user that an event names."""
    return EndUser(event.on_behalf_of or None, event.user_source)


def copy_user(event: NamesUser) -> UserFields:
    """Return the fields with which another event names the same end user."""
    return {"on_behalf_of": event.on_behalf_of, "user_source": event.user_source}
