"""`output-policy.yaml` as part of a bundle, and how output review fails closed."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from itertools import chain
from typing import Any

import pytest

from sluicegate.policies.documents.output import PHRASE_CLASSES, OutputPolicyDocument
from sluicegate.policies.output.detectors import Hit
from sluicegate.policies.output.policy import OutputPolicy, parse_audience
from sluicegate.policies.output.redaction import HELD, EditableDocument, redact_spans
from sluicegate.policies.output.review import FIELDS_MAX, Review, find_phrase_tags, review
from sluicegate.policies.output.scan import SCAN_LIMITS
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.parsing.json_paths import PATH_CHARS_MAX, format_json_path, parse_json_path
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import (
    OUTPUT_POLICY_FILE,
    load_shipped_output_policy,
    parse_bundle,
    parse_documents,
)

RULES = {"a.yaml": 'rules: [{ match: { topics: ["*"] }, decision: deny }]\n'}
TOO_MANY = ["%" + "25" * SCAN_LIMITS.decodings_max + "41"]
"""More layers of percent-encoding than a scan undoes."""
SHIPPED = OutputPolicy(load_shipped_output_policy())


def reviewed(document: Any, policy: OutputPolicy = SHIPPED) -> Review:
    return review(json.dumps(document).encode(), topic="job.x", audience="customer", tenant="acme", policy=policy)


def policy_of(text: str) -> OutputPolicy:
    return compile_bundle(parse_bundle({OUTPUT_POLICY_FILE: text})).output_policy


def finding(find: Callable[[bytes], Iterable[Hit]]) -> OutputPolicy:
    """The shipped policy with one more detector, a function of the scanned bytes: `key`, 1, `value`, 0 and so on."""
    policy = OutputPolicy(load_shipped_output_policy())
    usual = policy.detectors.find_hits
    policy.detectors.find_hits = lambda data, *extra, **named: chain(usual(data, *extra, **named), find(data))  # type: ignore[method-assign]
    return policy


def who(data: bytes) -> Iterable[Hit]:
    """A detector that matches any value under the key `who`, even `[REDACTED]`."""
    return [Hit("greedy", "name", *match.span(1)) for match in re.finditer(rb"who\x01([^\x00]+)", data)]


# --- the document in its bundle


def test_a_bundle_without_an_output_policy_uses_the_shipped_one() -> None:
    """The shipped policy is compiled once for all such bundles."""
    first, second = (compile_bundle(parse_bundle(RULES)).output_policy for _ in range(2))
    assert first is second
    assert first.find_rule("job.x", "customer").id == "customer"


def test_the_shipped_document_has_no_fault_and_no_warning() -> None:
    """It is held to what is asked of users' documents."""
    assert reviewed({"a": 1}).rule == "customer"
    text = json.dumps(load_shipped_output_policy().model_dump(exclude_none=True))
    assert parse_bundle({"output-policy.json": text}).warnings == ()


def test_a_bundles_own_document_replaces_the_shipped_one() -> None:
    """Nothing is merged: what it leaves out is gone."""
    own = policy_of('rules: [{ id: mine, match: { topics: ["*"] } }]\n')
    assert own.find_rule("job.x", "customer").id == "mine"
    assert reviewed({"internal_notes": "x"}, own).decision == "ALLOW"


def test_the_document_is_part_of_the_snapshot_and_comes_back_from_it() -> None:
    """Like every other policy document, it changes the snapshot's digest and is restored from the snapshot."""
    bundle = parse_bundle({**RULES, OUTPUT_POLICY_FILE: "default: { detect: { ssn: quarantine } }\n"})
    assert bundle.snapshot_digest != parse_bundle(RULES).snapshot_digest
    again = parse_documents(bundle.documents)
    assert again.snapshot_digest == bundle.snapshot_digest
    assert reviewed({"a": "536-22-8471"}, compile_bundle(again).output_policy).decision == "QUARANTINE"


def test_one_bundle_has_one_such_document() -> None:
    """Two spellings of its file name are the same kind of document."""
    with pytest.raises(PolicyFaults, match="the same kind of document"):
        parse_bundle({"output-policy.yaml": "default: {}\n", "output-policy.json": '{"default": {}}'})


def test_too_many_detectors_are_a_fault() -> None:
    """The limit applies to the total, so it is checked after all detectors of the document are collected."""
    looks = {f"tenant-{number}": [f"T{number}-[0-9]+"] for number in range(250)}
    with pytest.raises(PolicyFaults, match="more than 200 own detectors"):
        parse_documents({OUTPUT_POLICY_FILE: {"default": {}, "tenants": {"identifiers": looks}}})


def test_many_phrases_are_all_found() -> None:
    """The phrases are grouped into a few patterns. The first, the last and those at a group boundary are found."""
    phrases = [f"the phrase of number {number} at last" for number in range(500)]
    document = {"default": {"detect": {"slogan": "redact"}}, "phrases": {"slogan": phrases}}
    own = compile_bundle(parse_documents({OUTPUT_POLICY_FILE: document})).output_policy
    assert all(reviewed({"a": phrase}, own).classes == ("slogan",) for phrase in phrases[::7] + phrases[-1:])


@pytest.mark.parametrize(("expected", "audience"), [(None, "customer"), ("external", "customer"), ("agent", "agent")])
def test_an_unset_or_unknown_audience_counts_as_customer(expected: str | None, audience: str) -> None:
    """That is the strictest audience."""
    assert parse_audience(expected) == audience


# --- failures


def test_a_failing_scanner_quarantines_and_tells_nothing() -> None:
    """The error's text may quote the output, so only its type is reported."""

    def broken(data: bytes) -> Iterable[Hit]:
        raise ValueError(f"cannot read {data!r}")

    result = reviewed({"a": "very secret"}, finding(broken))
    assert (result.decision, result.document, result.redacted) == ("QUARANTINE", None, None)
    assert result.reason == "Review failed: ValueError"


def test_what_does_not_become_clean_is_quarantined() -> None:
    """A detector that still finds something in what is redacted: nothing leaves, nothing can be released redacted."""
    result = reviewed({"who": "Ada"}, finding(who))
    assert (result.decision, result.document, result.redacted) == ("QUARANTINE", None, None)
    assert result.reason == "The redacted output still has findings"


def test_the_final_output_is_scanned_again() -> None:
    """The exact bytes that would leave are scanned last. A finding there quarantines the output."""
    scans = iter(range(99))
    result = reviewed({"who": "Ada", "ssn": "536-22-8471"}, finding(lambda data: who(data) if next(scans) > 1 else []))
    assert (result.decision, result.reason) == ("QUARANTINE", "The redacted output still has findings")


def test_a_scan_that_stops_at_a_limit_quarantines() -> None:
    """An output that was not fully scanned does not leave, whatever was found before."""
    result = reviewed(TOO_MANY)
    assert (result.decision, result.redacted) == ("QUARANTINE", None)
    assert result.reason.startswith("Cannot be scanned: ")


def test_too_many_redacted_fields_quarantine() -> None:
    """A result carries a detail for each field, so their number has a limit."""
    mails = [f"ada{number}@mail-example.org" for number in range(FIELDS_MAX + 1)]
    assert reviewed(mails[:-1]).decision == "REDACT"
    result = reviewed(mails)
    assert (result.decision, result.redacted) == ("QUARANTINE", None)
    assert result.details[0].field == "$"


def test_a_redacted_document_beyond_the_size_is_quarantined() -> None:
    """`[REDACTED]` may be longer than what it stands for; the limit holds for what leaves, too."""
    own = policy_of('limits: { bytes_max: 30 }\ndefault: {}\ndetectors: [{ id: x, class: x, pattern: "QQ" }]\n')
    assert reviewed({"a": "QQ"}, own).decision == "REDACT"
    assert reviewed({"a": "QQ QQ QQ"}, own).reason == "Larger than 30 bytes"


def test_every_held_output_has_a_detail_that_says_so() -> None:
    """QUARANTINE has no document, and at least one detail; each is `held`."""
    for document in ({"a": "AKIAQ4J7XW2MN5RTB3KD"}, {"tenant_id": "globex"}, {"a": "we guarantee a full refund"}):
        result = reviewed(document)
        assert (result.decision, result.document) == ("QUARANTINE", None)
        assert {detail.action for detail in result.details} == {HELD}


# --- phrases as tags


def test_phrases_are_tags() -> None:
    """Their classes alone, not those of data; the document's own as well."""
    document = {"reply": "We guarantee a full refund.", "ssn": "536-22-8471", "more": ["you have my word"]}
    assert find_phrase_tags(document, SHIPPED) == {"promise"}
    own = policy_of("default: {}\nphrases: { oath: [you have my word] }\n")
    assert find_phrase_tags(document, own) == {"promise", "oath"}
    assert find_phrase_tags({"a": 1}, own) == frozenset()


def test_a_document_that_cannot_be_scanned_has_all_tags() -> None:
    """A tag may make a decision stricter, so all tags are assumed."""
    assert find_phrase_tags(TOO_MANY, SHIPPED) == set(PHRASE_CLASSES)


# --- redaction and serialization


def test_what_is_not_redacted_stays_as_it_was_written() -> None:
    """Numbers keep their digits, keys their order; only the space between them goes."""
    content = b'{ "z": 10.00, "a": 1E5, "n": 12345678901234567890.123456789, "ssn": "536-22-8471", "u": "\\u00fc" }'
    message = review(content, topic="", audience="customer", tenant=None, policy=SHIPPED)
    expected = '{"z":10.00,"a":1E5,"n":12345678901234567890.123456789,"ssn":"[REDACTED]","u":"ü"}'
    assert message.document == expected.encode()


def test_spans_that_touch_are_one() -> None:
    """Adjacent and overlapping spans become one `[REDACTED]`, and none of their characters remain."""
    assert redact_spans("abcdef", [(1, 3), (3, 4), (2, 3)]) == "a[REDACTED]ef"
    assert redact_spans("abcdef", [(4, 6), (0, 1)]) == "[REDACTED]bcd[REDACTED]"


def test_entries_keep_their_places_until_the_end() -> None:
    """Removing one entry moves none of those that are still to be changed, one inside another included."""
    working = EditableDocument(b'[1, [2, "x", [3]], "y", {"a": [4, 5]}]')
    working.remove((1, 2, 0))
    working.remove((0,))
    working.replace((1, 1), None)
    working.replace((2,), [(0, 1)])
    working.remove((3, "a", 1))
    working.remove((3, "a", 9))
    assert working.to_json() == b'[[2,"[REDACTED]",[]],"[REDACTED]",{"a":[4]}]'
    working.remove((1,))
    assert working.to_json() == b'["[REDACTED]",{"a":[4]}]'


@pytest.mark.parametrize(
    "place", [("a",), ("a", "b", 0, "c"), (0,), (1, 2), ("a.b", "", "$", "[0]", '"', "\\", "\n"), ("имя", "0", "a-b")]
)
def test_a_json_path_survives_formatting_and_parsing(place: tuple[str | int, ...]) -> None:
    """So no two paths have the same text."""
    assert parse_json_path(format_json_path(place)) == place


def test_a_formatted_json_path_has_a_length_limit() -> None:
    """A key may be as long as the whole output, so the path is truncated."""
    assert format_json_path(()) == "$"
    assert len(format_json_path(("a" * 1_000_000,))) <= PATH_CHARS_MAX + 3
    assert len(format_json_path(("a b",) * 1_000)) <= PATH_CHARS_MAX + 3


def test_an_empty_output_policy_quarantines_everything() -> None:
    """Code can build such a model. It has no rule and no default."""
    result = reviewed({"a": 1}, OutputPolicy(OutputPolicyDocument()))
    assert (result.decision, result.reason) == ("QUARANTINE", "No rule allows this output")


@pytest.mark.parametrize(
    "key", ["Erika Mustermann", "erika.mustermann", "Müller", "P-20481", "4711", "/home/erika/notes", "x" * 65]
)
def test_a_path_hides_a_key_that_is_no_field_name(key: str) -> None:
    """A path is not encrypted and outlives an erasure, so it must not quote data. The output keeps the key."""
    result = reviewed({"patients_v2": {"count": 1, key: {"card": "4111 1111 1111 1111"}}})
    assert [detail.field for detail in result.details] == ['patients_v2["#2"].card']
    assert list(json.loads(result.document or b"")["patients_v2"]) == ["count", key]
