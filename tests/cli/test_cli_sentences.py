"""How events of the log are described as English sentences."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from msgspec import inspect

from sluicegate.cli.approvals.request import print_block
from sluicegate.cli.output import Output
from sluicegate.processors.clickhouse.tables import from_stored_body, to_stored_body
from sluicegate.processors.reports.sentences import describe_event, format_field
from sluicegate.schemas.events import EVENT_TYPES, Decision, Event, Intent, Resolution, Result, Verdict
from sluicegate.text.safe_text import escape_line, escape_text

ESCAPE = "\x1b[2Jwiped"
PLAIN: dict[type[inspect.Type], Any] = {
    inspect.IntType: 1_700_000_000_000,
    inspect.FloatType: 0.5,
    inspect.BoolType: True,
    inspect.BytesType: b"0123456789abcdef",
}
BIDI = "abc\u202egpj.exe\u200b"


def sample(kind: inspect.Type, text: str, *, whole: bool) -> Any:
    """A value of a type; ``whole`` fills what may be absent, else it is left absent."""
    if type(kind) in PLAIN:
        return PLAIN[type(kind)]
    match kind:
        case inspect.StrType():
            return text
        case inspect.LiteralType():
            return kind.values[0]
        case inspect.ListType():
            return [sample(kind.item_type, text, whole=whole)] if whole else []
        case inspect.DictType():
            return {}
        case inspect.UnionType():
            some = next(item for item in kind.types if not isinstance(item, inspect.NoneType))
            return sample(some, text, whole=whole) if whole else None
        case inspect.StructType():
            return sample_struct(kind.cls, text, whole=whole)
    raise AssertionError(kind)


def sample_struct(cls: type, text: str, *, whole: bool = True) -> Any:
    """An instance with every text field set to ``text``; fields of JSON text hold an object with it."""
    found = inspect.type_info(cls)
    assert isinstance(found, inspect.StructType)
    values = {field.name: sample(field.type, text, whole=whole) for field in found.fields}
    if "constraints" in values:
        values["constraints"] = msgspec.json.encode({text: [text], "max_runtime_sec": 60} if whole else {}).decode()
    return cls(**values)


@pytest.mark.parametrize("whole", [True, False])
@pytest.mark.parametrize("name", EVENT_TYPES)
def test_every_event_class_is_one_plain_sentence(name: str, whole: bool) -> None:
    """Each event class has a sentence: one line, no full stop, nothing of Python in it, whatever is absent."""
    sentence = describe_event(sample_struct(EVENT_TYPES[name], "thing", whole=whole))
    assert len(sentence) > 10
    assert sentence.isprintable()
    assert not sentence.endswith(".")
    for trace in ("None", "Sealed(", "b'", "{}", "  "):
        assert trace not in sentence


@pytest.mark.parametrize("name", EVENT_TYPES)
def test_what_clickhouse_stores_gives_the_same_sentence(name: str) -> None:
    """`audit job` has only the stored JSON, which holds no encrypted bytes."""
    event = sample_struct(EVENT_TYPES[name], "thing")
    stored = msgspec.json.encode(to_stored_body(event)).decode()
    assert describe_event(from_stored_body(name, stored)) == describe_event(event)


@pytest.mark.parametrize("name", EVENT_TYPES)
def test_text_in_an_event_cannot_control_the_terminal(name: str) -> None:
    """Escape sequences, line breaks, and bidirectional and zero-width characters are escaped in every sentence."""
    for hostile in (ESCAPE, BIDI, "two\nlines", "\x9b2J"):
        sentence = describe_event(sample_struct(EVENT_TYPES[name], hostile))
        assert sentence.isprintable()
        assert "\u202e" not in sentence
        assert "\u200b" not in sentence


def test_every_outcome_has_its_own_words() -> None:
    """Denied, expired and withdrawn never read the same."""
    for name in EVENT_TYPES:
        cls = EVENT_TYPES[name]
        actual = inspect.type_info(cls)
        assert isinstance(actual, inspect.StructType)
        for field in actual.fields:
            if isinstance(field.type, inspect.LiteralType):
                sentences = set()
                for word in field.type.values:
                    event = msgspec.structs.replace(sample_struct(cls, "thing"), **{field.name: word})
                    sentences.add(describe_event(event))
                assert len(sentences) == len(field.type.values), (name, field.name)


def test_a_sentence_never_shows_sealed_bytes() -> None:
    """No sentence contains a payload's bytes."""
    for cls in EVENT_TYPES.values():
        assert "0123456789abcdef" not in describe_event(sample_struct(cls, "thing"))


def test_a_decision_names_rule_and_reason() -> None:
    """A decision says what was decided, of which job, why, and by which rule."""
    event: Event = sample_struct(Decision, "thing")
    assert isinstance(event, Decision)
    event.decision, event.job_id, event.reason = "REQUIRE_APPROVAL", "job-1", "a person decides"
    event.rules = [msgspec.structs.replace(event.rules[0], layer="change-control", id="hold")]
    sentence = describe_event(event)
    for word in ("REQUIRE_APPROVAL", "job-1", "a person decides", "change-control/hold"):
        assert word in sentence


def test_a_result_says_whether_it_is_delivered() -> None:
    """A result that review kept back does not read as delivered."""
    event = sample_struct(Result, "thing")
    assert describe_event(event).endswith("is delivered to the agent")
    assert describe_event(msgspec.structs.replace(event, output_safety_decision="QUARANTINE")).endswith("is withheld")


def test_a_resolution_names_its_reviewers() -> None:
    """Whoever decided is named."""
    event = sample_struct(Resolution, "thing")
    event.verdicts = [msgspec.structs.replace(event.verdicts[0], approver_id="rosa")]
    assert "by rosa" in describe_event(event)


def test_a_verdict_is_only_a_claim_until_the_desk_accepts_it() -> None:
    """Anybody can write a verdict under any name, so a timeline must not tell it as that person's."""
    assert describe_event(sample_struct(Verdict, "ken")).startswith("a verdict arrives in the name of ken")


def test_a_deadline_has_its_date() -> None:
    """A request may wait for days, and a proof is read years later."""
    assert format_field("expires_at_ms", 1_767_225_600_000) == "2026-01-01 00:00:00Z"


def test_long_text_is_truncated_with_an_ellipsis() -> None:
    """A line stays a line: long texts end in three dots."""
    sentence = describe_event(msgspec.structs.replace(sample_struct(Intent, "thing"), job_id="x" * 10_000))
    assert len(sentence) < 1_000
    assert "xxx..." in sentence


def test_escaping_keeps_other_alphabets() -> None:
    """Text in any language is shown as it is."""
    assert escape_line("Füße, 日本語, привет, ❤") == "Füße, 日本語, привет, ❤"


@pytest.mark.parametrize("blank", ["\u3164", "\u2800", "\ufe0f", "\U000e0101", "\u034f"])
def test_invisible_characters_are_escaped(blank: str) -> None:
    """Invisible characters could carry instructions for a model past a human reader."""
    for shown in (escape_line(f"a{blank}b"), escape_text(f"a{blank}b")):
        assert shown.isascii()
        assert (shown[:2], shown[-1]) == ("a\\", "b")


def test_a_payload_is_printed_in_full(capsys: pytest.CaptureFixture[str]) -> None:
    """A reviewer at a terminal must not get a truncated payload."""
    print_block(Output(as_json=False), "payload", "x" * 400_000 + "rm -rf /")
    assert "rm -rf /" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("subject", "status", "sentence"),
    [
        ("begin", "sent", "notify saves its position in the log for channel pager; no message is sent"),
        ("channel", "sent", "channel pager works again"),
        ("channel", "refused", "channel pager is failing"),
        ("given_up", "refused", "notify gives up on a message to channel pager"),
        ("opened", "sent", "message to channel pager (opened): sent"),
    ],
)
def test_only_a_notice_of_a_message_says_that_something_was_sent(subject: str, status: str, sentence: str) -> None:
    """Notify also writes notices for its own records, and those have the status `sent` too."""
    notice = sample_struct(EVENT_TYPES["Notice"], "pager", whole=False)
    assert describe_event(msgspec.structs.replace(notice, subject=subject, status=status)) == sentence
