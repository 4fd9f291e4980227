"""Describe a reading so that another process can do it. A compiled policy cannot be sent, but its documents can."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, Generic, TypeVar

from sluicegate.policies.output.loggable import LoggableValue, make_output_loggable, make_payload_loggable
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_published
from sluicegate.schemas.snapshot_parts import Parts

T = TypeVar("T")
_compile: Final = lru_cache(maxsize=1)(compile_published)


@dataclass(frozen=True, repr=False)  # the arguments have decrypted content, and may have keys
class PolicyTask(Generic[T]):
    """The call ``function(policy, *args)``, for the policy that was published as ``documents`` and ``parts``.

    The function must be pure, so that equal tasks have equal results. It and its arguments must be picklable.
    """

    function: Callable[..., T]
    args: tuple[Any, ...]
    documents: str
    parts: Parts = ()

    def __call__(self) -> T:
        return self.function(_compile(self.documents, self.parts), *self.args)


def shorten_output(policy: CompiledPolicy, output: Any) -> LoggableValue:
    """Call `make_output_loggable`, as the function of a task."""
    return make_output_loggable(output, policy.output_policy.detectors)


def shorten_payload(policy: CompiledPolicy, payload: Any, bytes_max: int, is_observed: bool) -> LoggableValue:
    """Call `make_payload_loggable`, as the function of a task."""
    return make_payload_loggable(payload, bytes_max, policy.output_policy.detectors, is_observed=is_observed)
