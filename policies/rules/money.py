"""Convert an amount in a payload to US dollars, at the policy's exchange rates. Pure.

>>> euros = Money(currency="EUR", rates={"EUR": 1.1})
>>> euros.to_usd("19.90", {}), euros.to_usd("1.000", {})
(21.89, None)
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from copy import copy
from decimal import Context, Decimal
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.paths import compile_path, read_path, write_path

if TYPE_CHECKING:
    from sluicegate.policies.documents.models import FactEntry

USD: Final = "USD"
_DECIMAL_PLACES: Final = {
    **dict.fromkeys("BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF".split(), 0),
    **dict.fromkeys("BHD IQD JOD KWD LYD OMR TND".split(), 3),
    **dict.fromkeys(("CLF", "UYW"), 4),
}
"""The currencies of ISO 4217 whose minor unit is not a hundredth.

The table is here and not in a library, because an update of that library would change what `verify` recomputes.
"""
_DECIMAL: Final = re.compile(r"-?[0-9]{1,30}(?:\.(?P<places>[0-9]{1,4}))?")
_ARITHMETIC: Final = Context(prec=50, traps=[])


class Money(msgspec.Struct, frozen=True):
    """How a payload states an amount. ``rates`` has the value of one unit of each currency in US dollars."""

    rates: Mapping[str, float]
    currency: str = USD
    currency_steps: tuple[str | int, ...] | None = None
    """The path of the currency in the payload, which takes the place of ``currency``."""
    has_minor_units: bool = False

    def to_usd(self, value: Any, payload: Any) -> float | None:
        """Return a value of this payload in US dollars; None if it is no amount, or its currency has no rate."""
        written = self.currency if self.currency_steps is None else read_path(payload, self.currency_steps)
        currency = written.upper() if isinstance(written, str) and len(written) == 3 and written.isascii() else ""
        rate = 1 if currency == USD else self.rates.get(currency)
        places = _DECIMAL_PLACES.get(currency, 2)
        amount = _parse_amount(value, 0 if self.has_minor_units else places)
        if rate is None or amount is None:
            return None
        if self.has_minor_units:
            if amount != amount.to_integral_value():  # the agent has probably sent major units
                return None
            amount = _ARITHMETIC.scaleb(amount, -places)
        return float(_ARITHMETIC.multiply(amount, Decimal(repr(rate))))

    def respell(self, payload: Any, steps: Sequence[str | int]) -> Any:
        """Return a payload whose amount at this path, and whose currency, have their one standard spelling."""
        value = read_path(payload, steps)
        if self.to_usd(value, payload) is None:
            return payload
        payload = _replace_at(payload, steps, str(_ARITHMETIC.normalize(Decimal(str(value)))))
        if self.currency_steps is not None:
            payload = _replace_at(payload, self.currency_steps, read_path(payload, self.currency_steps).upper())
        return payload


def compile_money(entry: FactEntry, rates: Mapping[str, float]) -> Money | None:
    """Return how a declared fact states money; None if it is a plain number."""
    if not (entry.currency or entry.currency_path or entry.minor_units):
        return None
    steps = None if entry.currency_path is None else compile_path(entry.currency_path)
    return Money(rates, entry.currency or USD, steps, entry.minor_units)


def _replace_at(payload: Any, steps: Sequence[str | int], value: str) -> Any:
    """Return a payload with another value at a path that it has. Only the containers on that path are copied."""
    changed = copy(payload)
    inner = _replace_at(read_path(payload, steps[:1]), steps[1:], value) if len(steps) > 1 else value
    write_path(changed, steps[:1], inner)
    return changed


def _parse_amount(value: Any, places_max: int) -> Decimal | None:
    if value.__class__ in (int, float):
        return Decimal(repr(value))
    found = _DECIMAL.fullmatch(value) if isinstance(value, str) else None
    return Decimal(value) if found and len(found["places"] or "") <= places_max else None
