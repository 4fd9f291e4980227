"""Errors. Outcomes such as denied, expired or redacted are events, not errors."""

from __future__ import annotations


class SluicegateError(Exception):
    """The base class of all errors of Sluicegate. The message says what to do next."""


class Undecodable(SluicegateError):
    """Bytes that are not an event: wrong wire format, unknown schema, or a body that does not match it."""


class BadPayload(SluicegateError):
    """A payload that is not strict JSON: duplicate keys, NaN or infinity, nested too deeply, or not JSON at all."""


class SealingError(SluicegateError):
    """An envelope that cannot be decrypted: unknown algorithm, missing key, or content too short."""


class KeyErased(SealingError):
    """The key of an envelope was erased on purpose. The message says when, by whom and why.

    ``at_ms`` is the time of the erasure by the key store's clock, in ms since the epoch; None if unknown.
    """

    def __init__(self, text: str, at_ms: int | None = None) -> None:
        super().__init__(text)
        self.at_ms = at_ms


class KeyWithheld(KeyErased):
    """A key that an auditor does not have. Steps treat it like an erased one, and `verify` counts it apart."""


class NoSuchKey(SealingError):
    """A key that was never made."""


class BadInput(SluicegateError):
    """Invalid input from a user. The message says where and what to do."""


class NoSuchJob(BadInput):
    """The log has no record about a job."""


class Unavailable(SluicegateError):
    """A service does not answer. The message says which one and how to start it."""


class KeysUnavailable(Unavailable):
    """A key is temporarily unavailable. The envelope may be fine: a step keeps its input and retries."""


class Unread(SluicegateError):
    """Content that could not be read within the limits of time and memory. It must not pass without a person."""


class DamagedState(Unavailable):
    """A local index, view or state store is damaged, or is being rebuilt from the log. Nothing is lost; try again."""


class StaleControl(SluicegateError):
    """The state of the control topic could not be confirmed in time. The process must stop deciding and end."""


class NewerVersion(StaleControl):
    """A newer version of Sluicegate wrote data that this process must not ignore. Restarting does not help."""


class InvariantBroken(SluicegateError):
    """State or log violate an invariant. The process ends before it writes anything."""


class IndeterminateCommit(SluicegateError):
    """A commit with unknown outcome. The producer must not be used again; the process must restart."""


class RecordTooLarge(SluicegateError):
    """A record or state entry is larger than its limit. It is refused before it is sent."""


class LoginRefused(SluicegateError):
    """Kafka refused the login or its password. Trying again does not help."""
