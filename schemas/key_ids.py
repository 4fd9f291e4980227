"""Build and parse key ids. A key id names the key of an envelope, and shows which keys can be erased together. Pure.

    >>> job_key("acme", "support-bot", at_ms=1_767_225_600_000, job_id="refund-17").text
    'acme/support-bot/2026-01/...'

There are three forms:

- ``<tenant>/<agent>/<yyyy-mm>/<job>`` is the key of a job's payload, context, output and result. ``<job>`` is 10 hex
  digits of the SHA-256 of the job id, so the key id does not show the job id.
- ``<tenant>/<agent>/<yyyy-mm>/quarantine/<job>/<request>`` is the key of a quarantined output. ``<request>`` is 32 hex
  digits of the SHA-256 of the request id. Somebody who may read the job cannot read this output, but the output is
  erased with the job. What a worker returns is encrypted in the same way until it has been reviewed; ``<request>``
  is then all zeros. For the texts that a lookup returns it is all `f`.
- The key id of a workflow's step also ends in ``/run/<agent>/<yyyy-mm>/<job>``, which names the key of the run's
  trigger. Steps hold copies of the trigger's data, so a step's key is derived from both keys. Erasing the trigger then
  makes every step unreadable at once, and nobody has to find the steps first. What a run returns has such a key
  too, of the agent `ENGINE_AGENT`, until output review releases it under the trigger's key.

All keys of one tenant, agent and month (UTC) form an *erasure unit*.
"""

from __future__ import annotations

import datetime
import hashlib
import re
from functools import lru_cache
from typing import Final

import msgspec

from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.ids import ENGINE_AGENT, WORKFLOW
from sluicegate.schemas.key_tree import LEVELS

KEY_ID_CHARS_MAX: Final = 1_000
JOB: Final = "job"
QUARANTINE: Final = "quarantine"
CLASSES: Final = (JOB, QUARANTINE)
"""An erasure unit has a separate key tree for each class, so the keys of one class reveal nothing about the other."""
MONTHS: Final = re.compile(r"[0-9]{4}-(?:0[1-9]|1[0-2])")
_REQUEST_DIGITS: Final = 32
UNREVIEWED: Final = "0" * _REQUEST_DIGITS
"""The request part of the key with which a worker encrypts its output. No approval request has these digits."""
LOOKED_UP: Final = "f" * _REQUEST_DIGITS
"""The request part of the key for the texts that a lookup returns. The job's agent cannot get this key."""
_KEY_ID_PATTERN: Final = re.compile(
    rf"(?P<tenant>[^/]+)/(?P<agent>[^/]+)/(?P<month>{MONTHS.pattern})/"
    rf"(?:(?P<job>[0-9a-f]{{{LEVELS}}})|"
    rf"{QUARANTINE}/(?P<held>[0-9a-f]{{{LEVELS}}})/(?P<request>[0-9a-f]{{{_REQUEST_DIGITS}}}))"
    rf"(?:/run/(?P<run_agent>[^/]+)/(?P<run_month>{MONTHS.pattern})/(?P<run>[0-9a-f]{{{LEVELS}}}))?"
)
_EPOCH: Final = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


class KeyId(msgspec.Struct, frozen=True):
    """The parts of a key id.

    ``job`` and ``request`` are hex digits; only a quarantined output has a ``request``. Only a step of a workflow run
    has a ``trigger``, which is the key id of the run's trigger.
    """

    tenant: str
    agent_id: str
    month: str
    job: str
    request: str = ""
    trigger: KeyId | None = None

    @property
    def parts(self) -> tuple[KeyId, ...]:
        """The keys that this key is made of. It is erased as soon as one of them is."""
        return (self,) if self.trigger is None else (self, self.trigger)

    @property
    def key_class(self) -> str:
        """`job` or `quarantine`."""
        return QUARANTINE if self.request else JOB

    @property
    def text(self) -> str:
        """The key id as text."""
        unit = f"{_escape(self.tenant)}/{_escape(self.agent_id)}/{self.month}"
        text = f"{unit}/{QUARANTINE}/{self.job}/{self.request}" if self.request else f"{unit}/{self.job}"
        if self.trigger is None:
            return text
        return f"{text}/run/{_escape(self.trigger.agent_id)}/{self.trigger.month}/{self.trigger.job}"


def to_month(at_ms: int) -> str:
    """Return the month of a time in ms since the epoch, in UTC, as ``yyyy-mm``. Raises SealingError."""
    try:
        return f"{_EPOCH + datetime.timedelta(milliseconds=at_ms):%Y-%m}"
    except OverflowError:
        raise SealingError(f"`{at_ms}` is not a time in ms since the epoch; check the clock") from None


def validate_month(text: str) -> str:
    """Check that a text is a month, ``yyyy-mm``, and return it. Raises SealingError."""
    if not MONTHS.fullmatch(text):
        raise SealingError(f"`{text[:40]}` is not a month; write `yyyy-mm`, such as `2026-11`")
    return text


def job_digits(job_id: str) -> str:
    """Return the position of a job in the key tree."""
    return _digest(job_id)[:LEVELS]


def request_digits(request_id: str) -> str:
    """Return the request part of the key id of a quarantined output."""
    return _digest(request_id)[:_REQUEST_DIGITS]


def job_key(tenant: str, agent_id: str, at_ms: int, job_id: str) -> KeyId:
    """Return the key id of a job that is submitted at this time."""
    return KeyId(tenant, agent_id, to_month(at_ms), job_digits(job_id))


def quarantine_key(job: KeyId, request_id: str) -> KeyId:
    """Return the key id of a job's raw output while it is quarantined."""
    return msgspec.structs.replace(job, request=request_digits(request_id))


def to_unreviewed_key_id(job_key_id: str) -> str:
    """Return the id of the key for a worker's output, given that of its job. Raises SealingError.

    The job's agent cannot get this key, so it can read only what output review has released. An envelope that is not
    encrypted has an empty key id, which is returned unchanged.
    """
    return job_key_id and msgspec.structs.replace(parse_key_id(job_key_id), request=UNREVIEWED).text


def to_lookup_key_id(job_key_id: str) -> str:
    """Return the id of the key for the texts of a job's lookup; "" if the job is not encrypted. Raises SealingError."""
    return job_key_id and msgspec.structs.replace(parse_key_id(job_key_id), request=LOOKED_UP).text


def to_job_key_id(key_id: str) -> str:
    """Return the id of the job's own key, given that of any of its outputs, or "" for "". Raises SealingError."""
    return key_id and msgspec.structs.replace(parse_key_id(key_id), request="").text


def to_run_output_key_id(trigger_key_id: str, at_ms: int) -> str:
    """Return the id of the key for the unreviewed output of a run. No agent can get this key. Raises SealingError."""
    trigger = parse_key_id(trigger_key_id)
    return KeyId(trigger.tenant, ENGINE_AGENT, to_month(at_ms), trigger.job, trigger=trigger).text


def to_release_key_id(key_id: str) -> str:
    """Return the id of the key under which an output is released: its job's, or for a run that of its trigger.

    Raises SealingError.
    """
    parsed = parse_key_id(key_id)
    is_run_output = parsed.agent_id == ENGINE_AGENT
    return parsed.trigger.text if is_run_output and parsed.trigger is not None else to_job_key_id(key_id)


@lru_cache(maxsize=4_096)
def parse_key_id(text: str) -> KeyId:
    """Parse a key id. Raises SealingError for any other text; each key has exactly one spelling."""
    match = _KEY_ID_PATTERN.fullmatch(text) if len(text) <= KEY_ID_CHARS_MAX else None
    if match is not None:
        job = match["job"] or match["held"]
        request = match["request"] or ""
        tenant, agent_id = _unescape(match["tenant"]), _unescape(match["agent"])
        trigger = None
        if match["run"] and agent_id.startswith(WORKFLOW):  # an agent must not make its keys depend on another's
            trigger = KeyId(tenant, _unescape(match["run_agent"]), match["run_month"], match["run"])
        key_id = KeyId(tenant, agent_id, match["month"], job, request, trigger)
        if key_id.text == text:
            return key_id
    raise SealingError(f"`{text[:80]}` is not a key id; write `tenant/agent/yyyy-mm/{'0' * LEVELS}`")


def check_key_id(text: str, tenant: str, agent_id: str, job_id: str, *, is_output: bool = False) -> str | None:
    """Return why an envelope's key id is wrong for this job, or None. The submitter chooses it, so it is checked.

    Any envelope may have the job's key. That of an output may also have the key for unreviewed outputs.
    """
    try:
        key_id = parse_key_id(text)
    except SealingError as error:
        return str(error)
    is_of_job = (key_id.tenant, key_id.agent_id, key_id.job) == (tenant, agent_id, job_digits(job_id))
    if not is_of_job or key_id.request not in ("", UNREVIEWED if is_output else ""):
        return f"sealed under key `{text}`, which does not belong to job `{job_id}` of `{agent_id}`; encrypt it again"
    return None


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()


def _escape(part: str) -> str:
    return part.replace("%", "%25").replace("/", "%2F")


def _unescape(part: str) -> str:
    return part.replace("%2F", "/").replace("%25", "%")
