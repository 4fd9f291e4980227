"""Read `notify.yaml`, which says who is told about what, and through which channel.

    slack:
      token: {env: SLACK_BOT_TOKEN}
    channels:
      finance:
        slack: C0123456789
        tell: [{kinds: [opened, escalated], queues: [finance]}]

The file says where each secret is stored, but never contains a secret. Notify reads the file, and so does the web UI's
process, which needs the secrets to answer Slack's buttons. The file is in the run folder and not with the policies,
because policies are published to everybody.
"""

from __future__ import annotations

import base64
import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal, Self

from pydantic import Field, model_validator

from sluicegate.files.models import InvalidValue, StrictModel, validate_source
from sluicegate.files.reading import read_source
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.records import RiskTier

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

FILE: Final = "notify.yaml"
CHANNELS_MAX: Final = 50
WEBHOOK_SECRET: Final = "whsec_"
WEBHOOK_SECRET_BYTES_MIN: Final = 24
OUTAGE_ATTEMPTS_MAX: Final = 100
"""With the default delays, these attempts take about 95 minutes."""
SLACK_URL: Final = "https://slack.com/api"

NotificationKind = Literal["opened", "escalated", "alarm", "resolved"]
ChannelName = Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$")]
Address = Annotated[str, Field(pattern=r"^[^@\s<>,]{1,64}@[^@\s<>,]{1,255}$")]
HttpUrl = Annotated[str, Field(pattern=r"^https?://[^\s/]+(?:/\S*)?$", max_length=2_000)]


class SecretEntry(StrictModel):
    """Where a secret is stored. Set exactly one of the two keys."""

    env: Annotated[str, Field(min_length=1)] | None = None
    """The name of the environment variable that contains the secret."""
    file: Annotated[str, Field(min_length=1)] | None = None
    """The path of the file that contains the secret."""

    @model_validator(mode="after")
    def _check_one_source(self) -> Self:
        if (self.env is None) == (self.file is None):
            text = "a secret needs `env` or `file`: the name of a variable or a file, never the secret itself"
            raise InvalidValue(text, "write exactly one of them")
        return self

    def read(self, description: str) -> str:
        """Read the secret. Raises BadInput, which names its location but never its content."""
        if self.env is not None:
            secret = os.environ.get(self.env, "")
            location = f"the environment variable `{self.env}`"
        else:
            location = f"the file `{self.file}`"
            try:
                secret = Path(self.file or "").read_text(encoding="utf-8")
            except (OSError, UnicodeDecodeError):
                raise BadInput(
                    f"{description} cannot be read from {location}; make it readable for this process"
                ) from None
        if not secret.strip():
            raise BadInput(f"{description} is missing: {location} is empty or not set")
        return secret.strip()


class SlackEntry(StrictModel):
    """One Slack app. With an app token or a signing secret, requests have a button that opens them in a dialog."""

    token: SecretEntry
    """The app's bot token."""
    app_token: SecretEntry | None = None
    """The app-level token for Socket Mode, which lets people decide in Slack without a public address."""
    signing_secret: SecretEntry | None = None
    """The app's signing secret. Use it in place of `app_token` if Slack posts to the web UI's public address."""
    url: HttpUrl = SLACK_URL
    """The address of Slack's API."""

    @property
    def is_interactive(self) -> bool:
        """Whether the web UI's process answers its buttons."""
        return self.app_token is not None or self.signing_secret is not None


class MailEntry(StrictModel):
    """The mail server."""

    host: Annotated[str, Field(min_length=1)]
    """The host name of the SMTP server."""
    port: Annotated[int, Field(ge=1, le=65_535)] = 587
    """The port of the SMTP server."""
    security: Literal["starttls", "tls", "none"] = "starttls"
    """How the connection is encrypted. With `none`, you cannot use a password."""
    sender: Address
    """The address that mails are sent from."""
    user: str | None = None
    """The user name for the SMTP server. This needs `password`."""
    password: SecretEntry | None = None
    """The password for the SMTP server."""

    @model_validator(mode="after")
    def _check_login(self) -> Self:
        if (self.user is None) != (self.password is None):
            raise InvalidValue("`user` and `password` are needed together", "add the missing one")
        if self.user is not None and self.security == "none":
            raise InvalidValue("a password must not be sent unencrypted", "set `security` to `starttls` or `tls`")
        return self


class WebhookEntry(StrictModel):
    """An address that gets signed JSON."""

    url: HttpUrl
    """The URL to which notifications are posted."""
    secret: SecretEntry
    """The secret with which each request is signed, as Standard Webhooks specifies."""


class FilterEntry(StrictModel):
    """Which notifications a channel receives. A key that you omit matches everything."""

    kinds: Annotated[list[NotificationKind], Field(min_length=1)] = ["opened", "escalated", "alarm", "resolved"]
    """The kinds of notification to send."""
    queues: Annotated[list[str], Field(min_length=1)] | None = None
    """Sends only notifications about these queues."""
    tiers: Annotated[list[RiskTier], Field(min_length=1)] | None = None
    """Sends only notifications about requests of these risk tiers."""

    def matches(self, kind: NotificationKind, queue: str | None, tier: RiskTier | None) -> bool:
        """Whether the channel gets a message. Messages without a queue or a known tier always match."""
        in_queue = self.queues is None or queue is None or queue in self.queues
        return kind in self.kinds and in_queue and (self.tiers is None or tier is None or tier in self.tiers)


class ChannelEntry(StrictModel):
    """One destination for notifications. Set exactly one of `slack`, `webhook` and `mail`."""

    slack: Annotated[str, Field(pattern=r"^[A-Z0-9]{2,20}$")] | None = None
    """The id of a Slack channel, such as `C0123456789`."""
    webhook: WebhookEntry | None = None
    """A URL that receives signed JSON."""
    mail: Annotated[list[Address], Field(min_length=1, max_length=50)] | None = None
    """The mail addresses to send to."""
    tell: Annotated[list[FilterEntry], Field(min_length=1)]
    """The filters. The channel receives a notification that matches at least one filter."""
    titles: bool = False
    """Whether messages name jobs by their titles. Titles contain payload values, which cannot be erased once sent.

    The titles of a queue in `reviewers.yaml` are sent only if `tell` names that queue.
    """

    @model_validator(mode="after")
    def _check_one_target(self) -> Self:
        if [self.slack, self.webhook, self.mail].count(None) != 2:
            raise InvalidValue("a channel has exactly one of `slack`, `webhook` and `mail`", "name one of them")
        return self

    def matches(self, kind: NotificationKind, queue: str | None, tier: RiskTier | None) -> bool:
        """Whether the channel gets a message."""
        return any(entry.matches(kind, queue, tier) for entry in self.tell)


class RetryEntry(StrictModel):
    """How often a message is tried. The delay doubles after each failure."""

    attempts_max: Annotated[int, Field(ge=1, le=100)] = 6
    """The largest number of attempts.

    Unless you set this key, a webhook whose receiver is unavailable gets 100 attempts.
    """
    first_sec: Annotated[float, Field(gt=0, le=3_600)] = 2.0
    """Seconds to wait after the first failure."""
    rest_sec_max: Annotated[float, Field(gt=0, le=3_600)] = 60.0
    """The longest wait between two attempts, in seconds."""

    @property
    def outage_attempts_max(self) -> int:
        """How often a webhook is tried while its receiver is unavailable. An explicit `attempts_max` limits it, too."""
        return self.attempts_max if "attempts_max" in self.model_fields_set else OUTAGE_ATTEMPTS_MAX


class NotifyDocument(StrictModel):
    """Who is notified about approval requests and alarms, and how."""

    slack: SlackEntry | None = None
    """The Slack app, which channels with `slack` need."""
    mail: MailEntry | None = None
    """The mail server, which channels with `mail` need."""
    channels: Annotated[dict[ChannelName, ChannelEntry], Field(min_length=1, max_length=CHANNELS_MAX)]
    """The destinations by name."""
    retry: RetryEntry = RetryEntry()
    """How failed deliveries are repeated."""

    @model_validator(mode="after")
    def _check_transports(self) -> Self:
        for name, channel in self.channels.items():
            if channel.slack is not None and self.slack is None:
                raise InvalidValue(f"channel `{name}` needs Slack", "add `slack` with a `token` at the top of the file")
            if channel.mail is not None and self.mail is None:
                raise InvalidValue(f"channel `{name}` needs mail", "add `mail` with a `host` at the top of the file")
        return self


def get_notify_path(settings: Settings) -> Path:
    """The path of the file."""
    return settings.notify_file or settings.run_dir / FILE


def is_notify_configured(settings: Settings) -> bool:
    """Whether there are messages to send: the file exists, or a setting names one."""
    return settings.notify_file is not None or get_notify_path(settings).exists()


def load_notify(path: Path) -> NotifyDocument:
    """The checked document. Raises BadInput with all faults, their lines and columns, but no values of the file."""
    try:
        content = path.read_bytes()
    except OSError as error:
        raise BadInput(
            f"`{path}` cannot be read ({error.strerror}); `docs/integrations/webhooks.md` shows how to write one"
        ) from None
    source = read_source(str(path), content, secret=True)
    document = validate_source(source, NotifyDocument)
    if document is None or source.faults:
        raise BadInput("\n".join([str(fault) for fault in sorted(source.faults)]))
    return document


def parse_webhook_key(secret: str, description: str) -> bytes:
    """The key in a Standard Webhooks secret. Raises BadInput, without the secret."""
    try:
        key = base64.b64decode(secret.removeprefix(WEBHOOK_SECRET), validate=True)
    except ValueError:
        key = b""
    if not secret.startswith(WEBHOOK_SECRET) or len(key) < WEBHOOK_SECRET_BYTES_MIN:
        command = 'echo "whsec_$(head -c 32 /dev/urandom | base64)"'
        raise BadInput(
            f"{description} must be `whsec_` and {WEBHOOK_SECRET_BYTES_MIN} bytes or more in base64; `{command}`"
        )
    return key
