"""Set up logging to stderr: JSON lines, or readable lines if stderr is a terminal.

Our modules and all libraries (Faust, Quix, aiokafka) use the standard library's logging; structlog only formats the
lines, so they all look the same.
"""

from __future__ import annotations

import logging
import os
import sys
from typing import Any, Final, TextIO

import structlog

from sluicegate.schemas.errors import BadInput

LEVELS: Final = ("debug", "info", "warning", "error")
NOISY_LOGGERS: Final = (
    "httpx2",
    "aiokafka",
    "faust",
    "mode",
    "kafka",
    "quixstreams",
    "clickhouse_connect",
    "urllib3",
    "asyncio",
)
"""Libraries that log too much at INFO. Only their warnings are shown, except at level DEBUG."""


def set_up_logs(application: str, instance: str, level: str = "info", stream: TextIO | None = None) -> None:
    """Set up the root logger of this process. Every line carries ``application`` and ``instance``.

    ``stream`` is stderr when not given. Raises BadInput for an unknown level.
    """
    if level.lower() not in LEVELS:
        raise BadInput(f"log level `{level}` is unknown; use one of {', '.join(LEVELS)}")
    out = sys.stderr if stream is None else stream
    common_processors: list[Any] = [
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True, key="at"),
        _make_label_processor(application, instance),
        structlog.stdlib.ExtraAdder(),
    ]
    renderers: list[Any]
    if out.isatty():
        renderers = [structlog.dev.ConsoleRenderer(colors="NO_COLOR" not in os.environ)]
    else:
        renderers = [
            structlog.processors.format_exc_info,
            structlog.processors.EventRenamer("message"),
            structlog.processors.JSONRenderer(sort_keys=True, default=str),
        ]
    handler = logging.StreamHandler(out)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=common_processors,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *renderers],
        )
    )
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    for name in NOISY_LOGGERS:
        logging.getLogger(name).setLevel(logging.NOTSET if level.lower() == "debug" else logging.WARNING)
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            structlog.contextvars.merge_contextvars,
            *common_processors,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=False,
    )


def _make_label_processor(application: str, instance: str) -> Any:
    def add(_logger: Any, _method: str, entry: dict[str, Any]) -> dict[str, Any]:
        entry.setdefault("application", application)
        entry.setdefault("instance", instance)
        return entry

    return add
