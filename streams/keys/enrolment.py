"""The `enrolment` section of a settings file, which says who this host is and holds its secrets.

`sluicegate enrol` writes such a file for each additional host. `members.py` explains how an enrolled host signs.
"""

from __future__ import annotations

import stat
from pathlib import Path
from typing import Final

from pydantic import Base64Bytes, BaseModel, ConfigDict, Field

MOUNTED_SECRET_MODE: Final = 0o440
"""The mode of a secret that Kubernetes mounts for a process that is not root."""
MEMBER_KEY: Final = "member.key"
KAFKA_CA: Final = "kafka-ca.pem"
SALTS: Final = "salts.key"


def is_private_mode(mode: int) -> bool:
    """Return whether a file with this mode may hold a secret: only its owner has access, or the mode is 0440."""
    return not mode & 0o077 or stat.S_IMODE(mode) == MOUNTED_SECRET_MODE


def build_member_login(role: str, subject: str, member_id: str) -> str:
    """Return an enrolled host's Kafka login, without the tenant.

    >>> build_member_login("worker", "billing", "m1"), build_member_login("gate", "", "m2")
    ('worker.billing@m1', 'gate@m2')
    """
    role = "reviewer" if role in ("tickets", "model") else role  # these read and write the same topics
    return f"{role}.{subject}@{member_id}" if role in ("agent", "worker") else f"{role}@{member_id}"


def list_role_logins(login: str) -> tuple[str, ...]:
    """Return the logins whose rights a member's login has. Operators also read the log, to see a command's result."""
    user = login.partition("@")[0]
    return (user, "auditor") if user == "operator" else (user,)


class Enrolment(BaseModel):
    """A host's enrolment. ``files`` replace those in the run folder's `keys`; ``path`` is the file it was read from."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    role: str
    name: str
    member_id: str
    subject: str = ""
    log_format: str = ""
    password: str = Field(repr=False)
    files: dict[str, Base64Bytes] = Field(repr=False)
    path: Path

    def __hash__(self) -> int:
        return hash(self.member_id)

    def __str__(self) -> str:
        subject = f" for `{self.subject}`" if self.subject not in ("", self.name) else ""
        return f"`{self.path}` enrols the {self.role} `{self.name}`{subject}"
