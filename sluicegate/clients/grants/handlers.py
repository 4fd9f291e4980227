"""The handlers of a worker: which one takes a topic, what constraints it supports, and the process it runs in."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from sluicegate.clients.handler.call import Given, Handler
from sluicegate.clients.handler.capabilities import Capability, capability, credential_sets, enforce
from sluicegate.clients.handler.judging import Refuse, Start
from sluicegate.clients.handler.log import HandlerLog
from sluicegate.clients.handler.process import HandlerProcess
from sluicegate.clients.handler.sandbox import Isolation, Place, place
from sluicegate.clients.handler.zygote_process import Zygote, isolation, scrubbed
from sluicegate.schemas.errors import BadInput, Unavailable

Credentials = Mapping[str, Mapping[str, str]]
"""Credentials by the constraints that select them, such as `read_only`; the default set has an empty name."""


class Registered(NamedTuple):
    """One registered handler."""

    pattern: re.Pattern[str]
    handler: Handler
    capability: Capability


def _pattern(glob: str) -> re.Pattern[str]:
    if not glob or any(sign in glob for sign in "?["):
        raise BadInput(f"invalid topic pattern `{glob}`; use `*` for any characters, not `?` or `[`")
    return re.compile(".*".join(re.escape(part) for part in glob.split("*")), re.DOTALL)


class Handlers:
    """The registered handlers. Between `begin` and `end` there is a process (zygote) to fork handlers from."""

    def __init__(
        self,
        *,
        environment: Mapping[str, str] | None = None,
        credentials: Credentials | None = None,
        hidden: Sequence[Path] = (),
        log_path: Path | None = None,
    ) -> None:
        self._environment = dict(environment or {})
        self._credentials = {name: dict(found) for name, found in (credentials or {}).items()}
        self._sets = credential_sets(self._credentials)
        self._hidden, self._log_path = tuple(hidden), log_path
        self._places: list[Place] = []
        self._log: HandlerLog | None = None
        self._registered: list[Registered] = []
        self._zygote: Zygote | None = None

    def __bool__(self) -> bool:
        return bool(self._registered)

    def add(
        self,
        glob: str,
        handler: Handler,
        *,
        limits: Mapping[str, str] | None = None,
        spends: Collection[str] = (),
        enforces: Collection[str] = (),
    ) -> None:
        """Register a handler. Raises BadInput for an invalid pattern or registration."""
        can = capability(glob, limits=limits, spends=spends, enforces=enforces)
        self._registered.append(Registered(_pattern(glob), handler, can))

    @property
    def capabilities(self) -> list[Capability]:
        """The constraints that each handler supports, in the order of registration."""
        return [each.capability for each in self._registered]

    @property
    def credential_sets(self) -> frozenset[str]:
        """The names of the credential sets."""
        return self._sets

    def find(self, topic: str) -> int | None:
        """The number of the first handler whose pattern matches."""
        fits = (number for number, each in enumerate(self._registered) if each.pattern.fullmatch(topic))
        return next(fits, None)

    def hold(self, number: int, start: Start) -> Start | Refuse:
        """The start with the constraints to enforce, or why the job must not start."""
        found = enforce(start.constraints, start.payload, self._registered[number].capability, self._sets)
        return found if isinstance(found, Refuse) else Start(start.payload, start.constraints, found)

    def begin(self) -> None:
        """Start the process that loads the handlers, without waiting for it. Raises BadInput."""
        if self._log_path is not None:
            try:
                self._log = HandlerLog(self._log_path)
            except OSError as error:
                raise BadInput(f"cannot write the handler log `{self._log_path}`: {error.strerror}") from None
        self._places = [place(path) for path in self._hidden]
        handlers = [(each.capability.topics, each.handler) for each in self._registered]
        self._zygote = Zygote(handlers, scrubbed(os.environ, self._environment))

    def ready(self) -> Isolation:
        """Wait until the handlers are loaded. Raises BadInput if one cannot be loaded, Unavailable."""
        if self._zygote is None:
            raise Unavailable("the handlers are not started; call `begin` first")
        return self._zygote.ready().isolation

    @property
    def isolation(self) -> Isolation:
        """How handlers are isolated on this machine."""
        return isolation() if self._zygote is None else self.ready()

    def process(self, number: int, given: Given, start: Start, note: Callable[[str], None]) -> HandlerProcess:
        """A process for one attempt, not started yet."""
        if self._zygote is None:
            raise Unavailable("the handlers are not started; call `begin` first")
        return HandlerProcess(
            self._zygote,
            number,
            given,
            start.terms,
            hidden=self._places,
            note=note,
            log=None if self._log is None else self._log.write,
        )

    def credentials_of(self, start: Start) -> dict[str, str]:
        """The credentials for this job's constraints."""
        return self._credentials.get(start.terms.credential_set, {})

    def end(self) -> None:
        """End the process and everything that still runs."""
        zygote, self._zygote = self._zygote, None
        if zygote is not None:
            zygote.close()
