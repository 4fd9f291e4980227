"""The subset of the settings that can change a step's decision.

These values are written to the log with each activation of a policy, and steps read them from the control state. A
replay by `sluicegate verify` therefore uses the same values as the original run. `streams/settings.py` describes the
values that users can configure.
"""

from __future__ import annotations

import msgspec


class StepSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings that decisions depend on. They are recorded with each activation of a policy, for the replay."""

    request_timeout_sec: int = 3600
    idempotency_window_sec: int = 30 * 86_400
    start_within_sec: int = 300
    attempt_lease_sec: int = 30
    attempts_max: int = 3
    hold_first_sec: int = 5
    hold_max_sec: int = 60
    unmatched_wait_sec: int = 30
    payload_bytes_max: int = 262_144
    intents_per_min_max: int = 6_000
    in_flight_max: int = 1_000
    open_requests_max: int = 200
    topics_per_day_max: int = 500
    parked_max: int = 4_000
    developer: str = ""
    """The person who may confirm the jobs that their own agents run. Only `sluicegate dev` names one.

    It is not a setting that users can configure, and only the first activation of a log can introduce it.
    """
    sealing: str = "none"
    """Encryption of payloads: `none`, or the one cipher that is accepted.

    The default is `none`, because older activations do not name it and had no encryption. New ones always name it.
    """
