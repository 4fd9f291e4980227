"""Store the browsers that have subscribed to push notifications, one file each.

`Devices` also holds the key with which the web UI signs a push. `phone/push.py` sends the notifications.
"""

from __future__ import annotations

import base64
import hashlib
import re
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from sluicegate.files.atomic import delete_file
from sluicegate.schemas.codec import from_json
from sluicegate.web.access.files import save_json
from sluicegate.web.access.sessions import Session, Sessions

PER_PERSON_MAX: Final = 5
SUBSCRIPTION_TTL_MS: Final = 30 * 86_400_000
"""A device gets notifications for this long after its last login: people on call are not logged in all night."""
PUSH_SERVICES: Final = re.compile(
    r"https://(fcm\.googleapis\.com|[a-z0-9-]+\.(push\.services\.mozilla|push\.apple|notify\.windows)\.com)/[!-~]{1,2000}"
)
"""The push services of Chrome, Firefox, Safari and Edge. Allowing any address would permit SSRF through the web UI."""


class Device(msgspec.Struct, frozen=True):
    """A browser's push endpoint, and the session in which it last subscribed."""

    endpoint: str
    session: Session


class Devices:
    """Stores push subscriptions, thread-safely. The key is derived from the session key, so both rotate together."""

    def __init__(self, folder: Path, sessions: Sessions) -> None:
        self._folder = folder
        self._lock = threading.Lock()
        secret = int(sessions.compute_mac("push", b""), 16) >> 1  # 255 bits are always below the order of the curve
        self.key = ec.derive_private_key(secret, ec.SECP256R1())
        point = self.key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        self.public_key = base64.urlsafe_b64encode(point).decode().rstrip("=")

    def add(self, device: Device) -> None:
        """Store a device. If its owner now has more than `PER_PERSON_MAX`, forget those with the oldest sessions."""
        with self._lock:
            save_json(self._get_path(device), device)
            others = [
                other for other in self.list_all() if other.session.person == device.session.person and other != device
            ]
            for other in sorted(others, key=lambda other: -other.session.until_ms)[PER_PERSON_MAX - 1 :]:
                self.remove(other)

    def remove(self, device: Device) -> None:
        """Forget a device, if it is known."""
        delete_file(self._get_path(device), missing_ok=True)

    def remove_for_session(self, session: Session) -> None:
        """Remove the device that subscribed in this session."""
        for device in self.list_all():
            if device.session == session:
                self.remove(device)

    def list_all(self) -> list[Device]:
        """Return all devices. An unreadable file is skipped; its browser subscribes again at the next login."""
        devices = []
        for file in self._folder.glob("*.json"):
            with suppress(OSError, msgspec.DecodeError):
                devices.append(from_json(file.read_bytes(), Device))
        return devices

    def _get_path(self, device: Device) -> Path:
        return self._folder / f"{hashlib.sha256(device.endpoint.encode()).hexdigest()}.json"
