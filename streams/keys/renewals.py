"""Choose which of a tenant's keys verifies a record, after `sluicegate keys renew` has replaced them. Pure.

The trust files keep each former key under the id `ID before renewal N`, and the log says when each renewal took effect.
A former key therefore still verifies the records from before its renewal, but no later record:

    >>> trusted = {"pool/billing before renewal 1": "old key", "pool/billing": "new key"}
    >>> def find_key_at(at_ms):
    ...     return find_key(trusted, "pool/billing", count_renewals([5_000], "pool/billing", at_ms))
    >>> find_key_at(4_999), find_key_at(5_000)
    ('old key', 'new key')
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeVar

K = TypeVar("K")
_FORMER: Final = " before renewal "
GRACE_MS: Final = 1_000
"""How long the key of a gate or desk still counts after its revocation or renewal.

A running gate or desk needs a moment to learn that its key is no longer valid. The records that it writes meanwhile
must count, because its state says that they were written. Otherwise their jobs would wait forever.
"""


def get_grace_ms(kind: str) -> int:
    """Return for how many milliseconds a key of this kind of principal outlasts its revocation or renewal."""
    return GRACE_MS if kind in ("gate", "desk") else 0


def build_former_id(key_id: str, number: int) -> str:
    """Return the id under which the trust files list the key that a renewal replaced. Renewals count from 1."""
    return f"{key_id}{_FORMER}{number}"


def is_former_id(key_id: str) -> bool:
    """Return whether an id is one of `build_former_id`."""
    return _FORMER in key_id


def count_renewals(renewals_ms: Sequence[int], key_id: str, at_ms: int | None) -> int:
    """Return how many renewals apply to a record of this signer. Times are milliseconds; ``at_ms`` None means now."""
    grace_ms = get_grace_ms(key_id.partition("/")[0]) if renewals_ms else 0
    return sum(at_ms is None or at_ms >= renewed_ms + grace_ms for renewed_ms in renewals_ms)


def count_listed_renewals(key_ids: Iterable[str]) -> int:
    """Return how many renewals a list of trusted keys has been through."""
    numbers = (key_id.rpartition(_FORMER)[2] for key_id in key_ids if is_former_id(key_id))
    return max((int(number) for number in numbers if number.isdecimal()), default=0)


def find_key(trusted: Mapping[str, K], key_id: str, renewals: int) -> K | None:
    """Return the key of an id after this many renewals, or None. A record cannot name a former key."""
    if is_former_id(key_id):
        return None
    return trusted.get(build_former_id(key_id, renewals + 1)) or trusted.get(key_id)


def select_keys(trusted: Mapping[str, K], renewals: int) -> dict[str, K]:
    """Return the keys after this many renewals, by their plain ids."""
    return {key_id: key for key_id in trusted if (key := find_key(trusted, key_id, renewals)) is not None}


def list_keys_ever(trusted: Mapping[str, K]) -> list[dict[str, K]]:
    """Return one set of keys for each period: the original keys first, then the keys after each renewal."""
    return [select_keys(trusted, renewals) for renewals in range(count_listed_renewals(trusted) + 1)]
