"""Authenticate agents by their tokens, and limit the rate and size of their requests.

`Callers.identify` accepts a token from `sluicegate agents token`, or an access token of the OIDC provider that
`agents.yaml` names. It returns the agent's `Caller`, which has that agent's own limits, so that one busy agent cannot
use up the service. An instance counts the calls that it answers, and those that it forwards.

Rates are limited with a token bucket. At one call per second, an idle agent can make `BURST_SEC` calls at once:

    >>> bucket = TokenBucket()
    >>> bucket.consume(BURST_SEC, per_sec=1, now=100.0)
    >>> bucket.has_tokens(now=100.0), bucket.has_tokens(now=101.0)
    (False, True)
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Final

from sluicegate.admin.tokens import resolve_api_url
from sluicegate.api.calls.conversations import Conversations
from sluicegate.api.calls.lifecycle import Calls
from sluicegate.api.catalogue import Catalogue, get_catalogue
from sluicegate.api.end_users import find_oidc_user
from sluicegate.api.jobs.agent_jobs import AgentJobs, Declined, current_token_user
from sluicegate.api.jobs.backend import Backend
from sluicegate.api.reading import AgentReading
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import token_sha256
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.process.readers import Readers

if TYPE_CHECKING:
    from sluicegate.api.oidc_tokens import OidcTokens

OPEN_CALLS_MAX: Final = 2_000
BODY_BYTES_MAX: Final = 64 << 20
"""The largest request. It must fit an MCP result that contains a file of 20 MB twice, in base64."""
BODY_VALUES_MAX: Final = 500_000
"""The most JSON values in a request. Unlike a long text, each value costs time in the process that all agents share."""
BYTES_PER_VALUE: Final = 4
"""What each value of a large request counts against the agent's rate, even if it never goes to the log."""
COUNTED_BYTES_MAX: Final = 2_000_000
"""At most this much of a body counts against the agent's rate. The rest never goes to the log."""
LARGE_BODIES_MAX: Final = 4
"""How many of one agent's bodies above `COUNTED_BYTES_MAX` may be in memory at a time. Further requests wait."""
BURST_SEC: Final = 15
"""The burst size: an idle agent may use this many seconds' worth of its rate limits at once."""


def count_values(body: bytes) -> int:
    r"""Return about how many values a JSON text has, without parsing it. Above `BODY_VALUES_MAX`, it may have more.

    >>> count_values(rb'{"rows": [1, 2], "text": "a, \"b, c\", d"}')
    4
    """
    plain = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    if (at_least := plain.count(b'"') // 4) > BODY_VALUES_MAX:  # a value and its key have at most four quotes
        return at_least
    outside_strings = b"".join(plain.split(b'"')[::2])
    brackets = sum(map(outside_strings.count, (b"[", b"{", b"]", b"}")))  # the text may be invalid, so all count
    return outside_strings.count(b",") + brackets // 2


class TokenBucket:
    """A token bucket that may be overdrawn once, so that no single request is too large for it. Times are seconds."""

    def __init__(self) -> None:
        self._used_until = 0.0

    def has_tokens(self, now: float) -> bool:
        """Whether any tokens are left."""
        return self._used_until < now + BURST_SEC

    def consume(self, amount: float, per_sec: float, now: float) -> None:
        """Consume ``amount`` tokens. The bucket refills at ``per_sec`` tokens a second."""
        self._used_until = max(self._used_until, now) + amount / per_sec


class Caller:
    """The jobs and the rate limits of one agent in this process."""

    def __init__(self, backend: Backend, agent_id: str, readers: Readers) -> None:
        self.jobs = AgentJobs(backend, agent_id)
        self.calls, self.conversations = Calls(self.jobs), Conversations(self.jobs)
        self._settings = backend.settings
        self._calls = TokenBucket()
        self._bytes = TokenBucket()
        self._open_calls = 0
        self.large_bodies = asyncio.Semaphore(LARGE_BODIES_MAX)
        self.reading = AgentReading(readers, agent_id, self.jobs.run_in_thread)

    @contextmanager
    def admit_call(self, *, reports: bool) -> Iterator[None]:
        """Count a call while it lasts. Raises Declined if the agent has made too many.

        ``reports`` says that the call reports the output of a job.
        """
        now, calls_per_min = time.monotonic(), self._settings.intents_per_min_max
        if self._open_calls >= OPEN_CALLS_MAX:
            raise Declined("too_many_calls", f"you have {OPEN_CALLS_MAX} calls open; wait for their answers")
        if reports:  # a job that has run must be logged, so reports may exceed the rate limit for a while
            now += BURST_SEC
        if not (self._calls.has_tokens(now) and self._bytes.has_tokens(now)):
            raise self._build_rate_error()
        self._calls.consume(1, calls_per_min / 60, time.monotonic())
        self._open_calls += 1
        try:
            yield
        finally:
            self._open_calls -= 1

    def count_bytes(self, size_bytes: int) -> None:
        """Count bytes against the agent's rate limit. Raises Declined if concurrent calls send too much."""
        now, per_sec = time.monotonic(), self._settings.agent_bytes_per_sec_max
        # The margin is large enough that one report always fits.
        if size_bytes and not self._bytes.has_tokens(now + BURST_SEC + COUNTED_BYTES_MAX / per_sec):
            raise self._build_rate_error()
        self._bytes.consume(size_bytes, per_sec, now)

    def refund(self, size_bytes: int) -> None:
        """Refund bytes that were not written to the log, such as an image."""
        self._bytes.consume(-max(0, size_bytes), self._settings.agent_bytes_per_sec_max, time.monotonic())

    def _build_rate_error(self) -> Declined:
        calls, size = self._settings.intents_per_min_max, self._settings.agent_bytes_per_sec_max
        rates = f"{calls} calls a minute or {size} bytes a second"
        return Declined("too_many_calls", f"more than {rates}; wait, then send this request again")


class Callers:
    """Identifies agents by their tokens, and keeps one `Caller` for each agent that has called this process."""

    def __init__(self, backend: Backend) -> None:
        self._backend, self._readers = backend, Readers()
        self._callers: dict[str, Caller] = {}

    @cached_property
    def _oidc_tokens(self) -> OidcTokens:
        from sluicegate.api.oidc_tokens import OidcTokens  # rarely needed, and takes 0.1 s to import

        return OidcTokens(self._backend.settings)

    @cached_property
    def resource(self) -> str:
        """The URL of `/mcp`, which is the audience of OIDC tokens. A request's `Host` must not choose it."""
        return f"{resolve_api_url(self._backend.settings).rstrip('/')}/mcp"

    async def _find_agent(self, control: ControlState, catalogue: Catalogue, token: str) -> tuple[str, str]:
        """Return the agent of a token and its end user, which may be empty. Raises Declined."""
        if (agent_id := control.tokens.get(digest := token_sha256(token))) is not None:
            if control.token_terms[digest].has_expired(wall_clock.now_ms()):
                raise Declined("wrong_token", f"the token has expired; `sluicegate agents token {agent_id}` renews it")
            return agent_id, control.token_terms[digest].user or ""
        oidc = catalogue.policy.token_issuer
        if oidc is None or token.count(".") != 2:  # a JWT has three parts
            advice = "send `Authorization: Bearer TOKEN`; `sluicegate agents token NAME` makes a new one"
            raise Declined("wrong_token", f"the token is missing, wrong or revoked; {advice}")
        claims = await self._oidc_tokens.read_claims(oidc, token, self.resource)
        subject = value if isinstance(value := claims.get(oidc.subject_claim), str) else ""
        if subject not in catalogue.policy.agents_by_subject:
            advice = "add it to the `subjects` of an agent in agents.yaml"
            raise Declined("unknown_agent", f"no agent has the `{oidc.subject_claim}` `{subject[:255]}`; {advice}")
        agent_id = catalogue.policy.agents_by_subject[subject]
        return agent_id, find_oidc_user(claims, agent_id)

    async def identify(self, authorization: str) -> tuple[Caller, Catalogue]:
        """Return the agent of an `Authorization` header, and the active policy. Raises Declined, Unavailable.

        From then on, the current task sees only the jobs of the token's end user.
        """
        control = await self._backend.get_control()
        scheme, _, token = authorization.partition(" ")
        assert control.active is not None, "the agent API's control waits for a policy"
        catalogue = get_catalogue(control.active.documents, control.active.parts)
        agent_id, user_id = await self._find_agent(
            control, catalogue, token.strip() if scheme.lower() == "bearer" else ""
        )
        current_token_user.set(user_id)
        if agent_id not in catalogue.policy.agents:
            advice = f"run `sluicegate agents add {agent_id} --owner PERSON`, which says if a sign-off is missing"
            raise Declined("unknown_agent", f"agent `{agent_id}` is not in the active policy; {advice}")
        if agent_id not in self._callers:
            try:
                self._callers[agent_id] = Caller(self._backend, agent_id, self._readers)
            except BadInput:
                advice = f"run `sluicegate agents add {agent_id}` on its machine"
                raise Declined("unknown_agent", f"the agent API has no usable key of `{agent_id}`; {advice}") from None
        return self._callers[agent_id], catalogue
