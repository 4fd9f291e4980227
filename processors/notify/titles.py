"""Decrypt a job's title and add it to a notification, for channels with `titles: true`.

A notification can wait a long time for its channel. The title is decrypted only just before each attempt to send, so a
title that was erased in the meantime is not sent.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Collection
from typing import Final

import msgspec

from sluicegate.processors.notify.notifications import Notification, NotificationBuilder
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.titles import TitleReader

log = logging.getLogger(__name__)

RETRY_SEC: Final = 10.0
"""After the key service has failed, messages go without titles for this long, so that they do not all wait for it."""


class TitleResolver:
    """Decrypts job titles for all channels that want them."""

    def __init__(self, builder: NotificationBuilder, reader: TitleReader) -> None:
        self._builder, self._reader = builder, reader
        self._retry_at = 0.0

    async def add_title(self, notification: Notification, queues: Collection[str] = ()) -> Notification:
        """Return the notification with its job's title; unchanged if there is none or the key service is down.

        ``queues`` are those that the channel names. It does not get the titles of other teams.
        """
        sealed = self._builder.get_sealed_title(notification, queues)
        if sealed is None or time.monotonic() < self._retry_at:
            return notification
        try:
            (title,) = await asyncio.to_thread(self._reader.open, [sealed])
        except Unavailable as error:
            log.warning("%s", error)
            self._retry_at = time.monotonic() + RETRY_SEC
            return notification
        return notification if title is None else msgspec.structs.replace(notification, job_title=title.line)
