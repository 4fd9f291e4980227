"""Tells people's devices that a request waits for them: Web Push (RFC 8030), signed with VAPID (RFC 8292).

A push has no content, so that neither the push service nor a locked screen learns anything about a job.
"""

from __future__ import annotations

import logging
import threading
from functools import cache
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import httpx2
import jwt

from sluicegate.policies.people.offers import offered
from sluicegate.schemas.errors import SluicegateError
from sluicegate.web.access.accounts import AT_PROVIDER
from sluicegate.web.access.devices import LASTS_MS, Device
from sluicegate.web.site.world import World

log = logging.getLogger(__name__)

ROUND_SEC: Final = 5.0
GAP_MS: Final = 60_000
"""A device rings at most once in this time, however many requests arrive. A failed push is repeated after it."""
SEND_SEC_MAX: Final = 5.0
KEPT_SEC: Final = 3_600
"""How long the push service waits for a device that is off."""


class _Told(NamedTuple):
    at_ms: int = 0
    request_ids: frozenset[str] = frozenset()


class Pusher:
    """For one thread. After a restart, each device is told once more of what waits."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._told: dict[str, _Told] = {}

    def run(self, stop: threading.Event) -> None:
        """Do a round now and then, until told to stop."""
        while not stop.wait(ROUND_SEC):
            try:
                self.round()
            except (SluicegateError, OSError) as error:
                log.warning("no push notifications for now: %s", error)

    def round(self) -> None:
        """Tell each device whose person may decide a request of which it was not told, unless they are on a break."""
        world = self._world
        devices, policy, now_ms = world.devices.all(), world.policy(), world.clock()
        requests = cache(world.desk.requests)

        @cache  # a person may have several devices
        def waiting_for(person_id: str) -> frozenset[str]:
            person, record = policy.person(person_id), world.desk.record(person_id)
            if person is None or not person.may("decide") or record.rests_until_ms is not None:
                return frozenset()
            theirs = offered(policy.desk, requests(), person_id, record.acts_for, now_ms)
            return frozenset(each.request_id for each in theirs)

        self._told = {each.endpoint: self._told.get(each.endpoint, _Told()) for each in devices}
        for device in devices:
            login, told = device.session, self._told[device.endpoint]
            replaced = login.bound not in (AT_PROVIDER, policy.tokens.get(login.person, ""))
            if replaced or now_ms > login.until_ms + LASTS_MS:
                world.devices.remove(device)
            elif now_ms >= told.at_ms + GAP_MS and (waiting := waiting_for(login.person)) - told.request_ids:
                self._told[device.endpoint] = _Told(now_ms, waiting if self._send(device, now_ms) else frozenset())

    def _send(self, device: Device, now_ms: int) -> bool:
        """Whether the push service took it. The log names only its host: the address is a secret of the device."""
        devices, to = self._world.devices, urlsplit(device.endpoint)
        claims = {"aud": f"{to.scheme}://{to.netloc}", "exp": now_ms // 1000 + KEPT_SEC, "sub": self._world.web_url}
        proof = f"vapid t={jwt.encode(claims, devices.key, 'ES256')}, k={devices.public_key}"
        headers = {"Authorization": proof, "TTL": str(KEPT_SEC), "Urgency": "high", "Topic": "requests"}
        try:
            answer = httpx2.post(device.endpoint, headers=headers, timeout=SEND_SEC_MAX)
        except (httpx2.HTTPError, httpx2.InvalidURL) as error:
            log.warning(
                "the push service `%s` does not answer (%s); check the firewall", to.netloc, type(error).__name__
            )
            return False
        if answer.status_code in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE):
            devices.remove(device)
        elif not answer.is_success:
            log.warning("the push service `%s` answered %d; check `web_url`", to.netloc, answer.status_code)
        return answer.is_success
