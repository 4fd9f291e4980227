"""`notify.yaml`: what it may say, and that it never holds or shows a secret."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from sluicegate.processors.notify.channels import build_channels
from sluicegate.processors.notify.settings_file import (
    FilterEntry,
    NotifyDocument,
    is_notify_configured,
    load_notify,
    parse_webhook_key,
)
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings
from tests.support.project_sources import ROOT

GUIDES = [ROOT / "docs/integrations/slack.md", ROOT / "docs/integrations/webhooks.md"]
SLACK: dict[str, Any] = {"token": {"env": "SLACK_TOKEN_OF_A_TEST"}}
TELL = [{"kinds": ["opened"]}]


def load(folder: Path, **document: Any) -> NotifyDocument:
    path = folder / "notify.yaml"
    path.write_text(yaml.safe_dump(document))
    return load_notify(path)


@pytest.mark.parametrize(
    ("document", "expected"),
    [
        ({"channels": {}}, ":1:11: error: `channels` is empty"),
        ({"chanels": {}}, "did you mean `channels`"),
        ({"channels": {"ops": {"slack": "C1", "tell": TELL}}}, "add `slack` with a `token`"),
        (
            {"slack": SLACK, "channels": {"ops": {"slack": "#ops", "tell": TELL}}},
            ":3:12: error: this value is not valid",
        ),
        ({"slack": SLACK, "channels": {"ops": {"tell": TELL}}}, ":3:5: error: a channel has exactly one of `slack`"),
        ({"slack": SLACK, "channels": {"ops": {"slack": "C1", "tell": [{"kinds": ["open"]}]}}}, "`opened`"),
        ({"slack": {"token": {}}, "channels": {"ops": {"slack": "C1", "tell": TELL}}}, "never the secret itself"),
    ],
)
def test_an_error_names_its_line_and_column(tmp_path: Path, document: dict[str, Any], expected: str) -> None:
    """The message says where the file is wrong and how to fix it."""
    with pytest.raises(BadInput) as caught:
        load(tmp_path, **document)
    assert expected in str(caught.value)


def test_a_secret_in_the_file_is_refused_and_not_repeated(tmp_path: Path) -> None:
    """The file only refers to secrets. The error does not echo an inline secret, so it reaches no log."""
    with pytest.raises(BadInput) as caught:
        load(tmp_path, slack={"token": "xoxb-secret"}, channels={"ops": {"slack": "C1", "tell": TELL}})
    assert ":8:10: error: expected a mapping" in str(caught.value)
    assert "xoxb" not in str(caught.value)


def test_a_channel_written_twice_is_refused(tmp_path: Path) -> None:
    """YAML readers keep the last of two equal keys, so a team would silently lose its notifications."""
    path = tmp_path / "notify.yaml"
    channel = "  ops: { webhook: { url: 'https://a.b', secret: { env: S } }, tell: [{ kinds: [alarm] }] }\n"
    path.write_text("channels:\n" + channel * 2)
    with pytest.raises(BadInput, match=r"notify\.yaml:3:3: .*`ops`"):
        load_notify(path)


def test_the_error_for_a_missing_secret_names_its_source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Notify does not start without it, and says which variable or file it looked for."""
    document = load(tmp_path, slack=SLACK, channels={"ops": {"slack": "C1", "tell": TELL}})
    with pytest.raises(BadInput, match="`SLACK_TOKEN_OF_A_TEST` is empty or not set"):
        build_channels(document)
    monkeypatch.setenv("SLACK_TOKEN_OF_A_TEST", "xoxb-1")
    assert set(build_channels(document)) == {"ops"}


def test_a_password_is_not_sent_in_the_clear(tmp_path: Path) -> None:
    """A mail server that needs a password must use TLS."""
    mail = {"host": "h", "sender": "a@b.c", "security": "none", "user": "u", "password": {"env": "P"}}
    with pytest.raises(BadInput, match="must not be sent unencrypted"):
        load(tmp_path, mail=mail, channels={"ops": {"mail": ["x@y.z"], "tell": TELL}})


def test_entries_choose_by_kind_queue_and_tier() -> None:
    """An omitted filter matches everything. An event without a queue or tier passes that filter."""
    entry = FilterEntry(kinds=["opened", "alarm"], queues=["ops"], tiers=["high"])
    assert entry.matches("opened", "ops", "high")
    assert not entry.matches("resolved", "ops", "high")
    assert not entry.matches("opened", "finance", "high")
    assert not entry.matches("opened", "ops", "low")
    assert entry.matches("alarm", None, None)
    assert FilterEntry().matches("resolved", "any", "low")


def test_a_webhook_secret_must_have_the_standard_webhooks_format() -> None:
    """Receivers verify with Standard Webhooks libraries, so a free-form secret would never match."""
    assert parse_webhook_key("whsec_" + "a2tr" * 8, "it") == b"kkk" * 8
    for wrong in ("a2tr" * 8, "whsec_a2tr", "whsec_ä"):
        with pytest.raises(BadInput, match="it must be `whsec_`") as caught:
            parse_webhook_key(wrong, "it")
        assert wrong not in str(caught.value)


def test_notify_is_off_without_a_file(tmp_path: Path) -> None:
    """`up` starts notify only if it is configured."""
    assert not is_notify_configured(Settings(run_dir=tmp_path))
    (tmp_path / "notify.yaml").touch()
    assert is_notify_configured(Settings(run_dir=tmp_path))
    assert is_notify_configured(Settings(run_dir=tmp_path / "other", notify_file=tmp_path / "missing.yaml"))


def test_the_guides_examples_are_valid(tmp_path: Path) -> None:
    """A copy of each complete `notify.yaml` in the pages on Slack and webhooks loads."""
    pages, channels = "".join(guide.read_text("utf-8") for guide in GUIDES), set[str]()
    for example in re.findall(r"```yaml\n# \.sluicegate/notify\.yaml\n(.*?)```", pages, re.DOTALL):
        (tmp_path / "notify.yaml").write_text(example)
        channels |= set(load_notify(tmp_path / "notify.yaml").channels)
    assert channels == {"finance", "leads", "pager"}
