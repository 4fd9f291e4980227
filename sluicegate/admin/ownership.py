"""Keep a run folder from taking over a tenant that another run folder has created.

Kafka's `admin` login can replace every password. `init` in an empty folder would do so, and make new keys that no gate
trusts. The real operator could then no longer log in, not even for an emergency stop. A tenant therefore belongs to the
run folder whose operator has signed its first policy.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sluicegate.infra.plan.check import is_self_managed
from sluicegate.schemas.errors import BadInput, LoginRefused
from sluicegate.streams.contract.log_format import check_tenant_format
from sluicegate.streams.contract.topics import SNAPSHOTS, to_kafka_name
from sluicegate.streams.kafka.client import NotPermitted
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import check_signature
from sluicegate.streams.keys.logins import ADMIN, AUDITOR_LOGIN, OPERATOR, load_logins, resolve_login
from sluicegate.streams.keys.renewals import list_keys_ever
from sluicegate.streams.log.reading import fetch_first_snapshot

if TYPE_CHECKING:
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.settings import Settings

_IRREPLACEABLE_FILES: Final = (keys.MASTER, keys.AUDIT_MASTER, keys.OPERATORS, f"operator.{OPERATOR}.key")
"""With a new key in one of these files, the tenant's earlier records would no longer count."""


def check_owns_tenant(settings: Settings) -> None:
    """Check that the tenant is new, or that the run folder has its keys. This changes nothing.

    Raises:
        BadInput: The tenant has other keys, or its log has another format.
        LoginRefused: Kafka refuses the password of `admin`.
        Unavailable: Kafka does not answer.
    """
    topic = to_kafka_name(settings.tenant, SNAPSHOTS)
    has_keys = all(keys.has_secret(settings, name) for name in _IRREPLACEABLE_FILES)
    if settings.embedded:  # Kafka does not run yet, but its data is in this run folder
        segments = settings.endpoint_path.parent.glob(f"data/{topic}-0/*.log")
        if has_keys or not any(segment.stat().st_size for segment in segments):
            return
    else:
        if (first := _fetch_first_policy(settings)) is None:
            return
        check_tenant_format(settings.tenant, first)
        for operators in list_keys_ever(keys.load_trusted_operators(settings)):
            if has_keys and check_signature(first.headers, topic, first.key, first.value, operators.get).code is None:
                return
    raise BadInput(
        f"tenant `{settings.tenant}` already exists, and `{settings.run_dir}` does not have its keys, so nothing was "
        "changed; use the run folder that has created it, or restore a backup with `sluicegate restore`; for a new "
        "tenant, set another `tenant`"
    )


def _fetch_first_policy(settings: Settings) -> Record | None:
    if is_self_managed(settings):
        return fetch_first_snapshot(settings, ADMIN)
    # Without a login that works, this folder cannot change anything. The comparison with the plan says what is missing.
    if resolve_login(settings, AUDITOR_LOGIN) not in load_logins(settings.logins_path):
        return None
    try:
        return fetch_first_snapshot(settings, AUDITOR_LOGIN)
    except (LoginRefused, NotPermitted):
        return None
