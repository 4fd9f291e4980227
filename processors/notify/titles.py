"""Puts the title of its job into a notification, just before it is sent, so that nothing erased leaves."""

from __future__ import annotations

import asyncio
import logging
import time
from typing import Final

import msgspec

from sluicegate.processors.notify.news import News, Newsroom
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.titles import TitleReader

log = logging.getLogger(__name__)

REST_SEC: Final = 10.0
"""After the key service has failed, messages go without titles for so long, so that not each one waits for it."""


class NewsTitles:
    """The titles for all channels that want them."""

    def __init__(self, newsroom: Newsroom, reader: TitleReader) -> None:
        self._newsroom, self._reader = newsroom, reader
        self._again_at = 0.0

    async def added(self, news: News) -> News:
        """The notification with its job's title; unchanged if there is none, or the key service is away."""
        sealed = self._newsroom.sealed_title(news)
        if sealed is None or time.monotonic() < self._again_at:
            return news
        try:
            (title,) = await asyncio.to_thread(self._reader.open, [sealed])
        except Unavailable as error:
            log.warning("%s", error)
            self._again_at = time.monotonic() + REST_SEC
            return news
        return news if title is None else msgspec.structs.replace(news, job_title=title.line)
