"""Notify reviewers' devices that a request waits for them, with Web Push (RFC 8030) and VAPID (RFC 8292).

Every few seconds, `Pusher` lists the requests that each subscriber could claim. If the list has a request that was not
in it at the device's last push, the device gets a push, at most once a minute.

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

from sluicegate.outbound.client import create_client
from sluicegate.policies.people.offers import list_claimable
from sluicegate.schemas.errors import SluicegateError
from sluicegate.web.access.accounts import OIDC_BINDING
from sluicegate.web.access.devices import SUBSCRIPTION_TTL_MS, Device
from sluicegate.web.site.app_state import AppState

log = logging.getLogger(__name__)

POLL_SEC: Final = 5.0
PUSH_GAP_MS: Final = 60_000
"""A device is notified at most once in this time, however many requests arrive. A failed push is then retried."""
SEND_SEC_MAX: Final = 5.0
TTL_SEC: Final = 3_600
"""How long the push service waits for a device that is off."""


class _LastPush(NamedTuple):
    """When a push was last tried for a device, and the requests that were waiting then. They are empty if it failed."""

    at_ms: int = 0
    request_ids: frozenset[str] = frozenset()


class Pusher:
    """Sends push notifications from one thread. After a restart, each device is notified once more."""

    def __init__(self, app_state: AppState) -> None:
        self._app_state = app_state
        self._last_pushes: dict[str, _LastPush] = {}

    def run(self, stop: threading.Event) -> None:
        """Notify devices periodically, until asked to stop."""
        while not stop.wait(POLL_SEC):
            try:
                self.notify_devices()
            except (SluicegateError, OSError) as error:
                log.warning("no push notifications for now: %s", error)

    def notify_devices(self) -> None:
        """Notify each device whose owner has new requests to decide, unless they are on a break."""
        app_state = self._app_state
        devices = app_state.devices.list_all()
        policy = app_state.policy()
        now_ms = app_state.clock()
        requests = cache(app_state.desk.real_requests)  # a probe wakes nobody

        @cache  # a person may have several devices
        def find_waiting(person_id: str) -> frozenset[str]:
            person, record = policy.find_person(person_id), app_state.desk.record(person_id)
            if person is None or not person.may("decide") or record.rests_until_ms is not None:
                return frozenset()
            offered_requests = list_claimable(policy.desk, requests(), person_id, record.acts_for, now_ms)
            return frozenset(request.request_id for request in offered_requests)

        self._last_pushes = {
            subscriber.endpoint: self._last_pushes.get(subscriber.endpoint, _LastPush()) for subscriber in devices
        }
        for device in devices:
            session = device.session
            last_push = self._last_pushes[device.endpoint]
            token_changed = session.bound not in (OIDC_BINDING, policy.tokens.get(session.person, ""))
            if token_changed or now_ms > session.until_ms + SUBSCRIPTION_TTL_MS:
                app_state.devices.remove(device)
            elif now_ms >= last_push.at_ms + PUSH_GAP_MS:
                waiting = find_waiting(session.person)
                if waiting - last_push.request_ids:
                    was_accepted = self._send(device, now_ms)
                    self._last_pushes[device.endpoint] = _LastPush(now_ms, waiting if was_accepted else frozenset())

    def _send(self, device: Device, now_ms: int) -> bool:
        """Send a push; return whether it was accepted. Only the host is logged, since the URL is a secret."""
        devices, url = self._app_state.devices, urlsplit(device.endpoint)
        claims = {
            "aud": f"{url.scheme}://{url.netloc}",
            "exp": now_ms // 1000 + TTL_SEC,
            "sub": self._app_state.web_url,
        }
        authorization = f"vapid t={jwt.encode(claims, devices.key, 'ES256')}, k={devices.public_key}"
        headers = {"Authorization": authorization, "TTL": str(TTL_SEC), "Urgency": "high", "Topic": "requests"}
        try:
            with create_client() as client:
                response = client.post(device.endpoint, headers=headers, timeout=SEND_SEC_MAX)
        except (httpx2.HTTPError, httpx2.InvalidURL) as error:
            log.warning(
                "the push service `%s` does not answer (%s); check the firewall", url.netloc, type(error).__name__
            )
            return False
        if response.status_code in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE):
            devices.remove(device)
        elif not response.is_success:
            log.warning("the push service `%s` answered %d; check `web_url`", url.netloc, response.status_code)
        return response.is_success
