"""Define when two calls are identical, both for the gate's denials and for the calls that the agent API joins.

The order of keys and the spelling of numbers do not matter:

    >>> describe_call("job.bank.pay", {"to": "ann", "amount": 900.0}, None)
    '["job.bank.pay", {"amount": 900, "to": "ann"}, null]'
"""

from __future__ import annotations

import json
from typing import Any, Final

_SHELL_TOPIC: Final = "job.coding.bash"
_WHOLE_FLOAT_MARKS: Final = (".0,", ".0]", ".0}", "e+")


def describe_call(topic: str, arguments: Any, folder: str | None) -> str:
    """Return a text that only identical calls share. ``folder`` is the working folder, if the policy reads paths."""
    if topic == _SHELL_TOPIC and isinstance(arguments, dict):
        arguments = arguments | {"description": ""}  # the model rewords it on each retry
    text = json.dumps([topic, arguments, folder], sort_keys=True)
    if any(mark in text for mark in _WHOLE_FLOAT_MARKS):  # most calls need no second pass
        text = json.dumps(json.loads(text, parse_float=_parse_number))
    return text


def _parse_number(text: str) -> float:
    number = float(text)
    # The limit keeps a short number such as `1e300` from becoming 300 digits.
    return int(number) if number.is_integer() and abs(number) < 2**64 else number
