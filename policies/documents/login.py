"""Models for the login settings of reviewers and agents.

`reviewers.yaml` lists the enrolled web UIs and ticket systems, the OIDC provider, and the rights of the provider's
groups. `agents.yaml` can name a provider whose access tokens the agent API accepts.
"""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal

from pydantic import AfterValidator, Field

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.policies.parsing.fields import Name, PersonId
from sluicegate.text.urls import mask_url

NO_ACCOUNT: Final = "none"
"""The `subject` of somebody who has no account at the provider."""
EVERYBODY: Final = "all"
GROUPS_MAX: Final = 200
EDITABLE_CLAIMS: Final = frozenset(
    "name given_name family_name middle_name nickname preferred_username username unique_name upn email phone_number "
    "profile picture website gender birthdate zoneinfo locale address".split()
)
"""Claims that people can change at common providers, or that are given to somebody else later."""
_SECURE_URL: Final = re.compile(r"(https://[^\s/@?#\\]+|http://(127\.0\.0\.1|localhost|\[::1\])(:\d+)?)(/[^\s#]*)?")


def is_secure_url(url: str) -> bool:
    """Return whether a URL is safe from network attackers: it uses TLS, or a loopback address."""
    return _SECURE_URL.fullmatch(url) is not None


def _check_issuer(url: str) -> str:
    if not is_secure_url(url):
        raise InvalidValue(
            f"`{mask_url(url)}` is not an `https://` address without a login",
            "copy `issuer` from the provider's configuration",
        )
    return url


def _check_claim(name: str) -> str:
    if name in EDITABLE_CLAIMS:
        raise InvalidValue(
            f"people can change their `{name}`, so it cannot identify them", "name a claim that only the provider sets"
        )
    return name


ProviderString = Annotated[str, Field(min_length=1, max_length=255)]
"""A name that the provider chooses."""
Claim = Annotated[ProviderString, AfterValidator(_check_claim)]


class WebHostEntry(StrictModel):
    """The permissions of one enrolled web UI host: an entry of `pages` in `reviewers.yaml`."""

    people: list[PersonId] | Literal["all"] = []
    """The people whom this web UI may log in by link or token and sign for.

    This never covers a person with an OIDC account.
    """
    oidc: bool = False
    """Whether this web UI may log people in with OIDC and sign for them."""
    may_pause: bool = False
    """Whether people with the role `operator` may pause, resume, stop and revoke jobs in this web UI."""


class TicketSystemEntry(StrictModel):
    """The permissions of one enrolled ticket system: an entry of `ticket_systems` in `reviewers.yaml`."""

    people: list[PersonId] | Literal["all"] = []
    """The people whose verdicts this ticket system may report."""


class GroupEntry(StrictModel):
    """The roles, queues and skills granted to the members of an OIDC group."""

    roles: list[Name] = []
    """The roles that the group's members get."""
    queues: list[Name] = []
    """The queues that the group's members serve."""
    skills: list[Name] = []
    """The skills that the group's members get."""


class TokenIssuerEntry(StrictModel):
    """The OpenID Connect provider whose access tokens the agent API accepts: `oidc` in `agents.yaml`."""

    issuer: Annotated[ProviderString, AfterValidator(_check_issuer)]
    """The provider's issuer URL. It must use `https://`, except on the local machine."""
    subject_claim: Claim = "sub"
    """The token claim that is compared with each agent's `subjects`."""
    audience: ProviderString | None = None
    """The value that a token's `aud` claim must contain.

    The default is the address of the agent API, with or without `/mcp`.
    """


class OidcEntry(StrictModel):
    """The OpenID Connect provider."""

    issuer: Annotated[ProviderString, AfterValidator(_check_issuer)]
    """The provider's issuer URL. It must use `https://`, except on the local machine."""
    client_id: ProviderString
    """The client id under which the web UI is registered at the provider."""
    scopes: list[ProviderString] = ["profile", "email"]
    """The scopes that the web UI requests in addition to `openid`."""
    subject_claim: Claim = "sub"
    """The token claim that identifies a person. People must not be able to edit it."""
    groups_claim: Claim = "groups"
    """The token claim that lists a person's groups."""
    groups: Annotated[dict[ProviderString, GroupEntry], Field(max_length=GROUPS_MAX)] = {}
    """Maps each of the provider's groups to the roles, queues and skills of its members."""
    recheck_sec: Annotated[int, Field(ge=1, le=3_600)] = 300
    """Seconds after which the web UI checks a logged-in person with the provider again."""
    valid_sec: Annotated[int, Field(ge=60, le=86_400)] = 28_800
    """Seconds for which a recorded login lets a person's verdicts count.

    This must be at least four times `recheck_sec`, because the web UI records only changes and occasional renewals.
    """
