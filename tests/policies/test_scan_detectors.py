"""Detectors as data: a user's own, other tenants' identifiers; what is refused and why."""

from __future__ import annotations

import sys
from typing import Any

import pytest

from sluicegate.policies.documents.output import DATA_CLASSES, PHRASE_CLASSES, OutputPolicyDocument
from sluicegate.policies.output.decodings import _BLOCKS, _normalize_character, compile_lookalike_pattern
from sluicegate.policies.output.detectors import (
    Detectors,
    DetectorSpec,
    load_builtin_specs,
)
from sluicegate.policies.output.label_table import Kind, load_label_table
from sluicegate.policies.output.policy import collect_custom_detectors
from sluicegate.policies.output.scan import Finding, scan
from sluicegate.policies.output.validators import VALIDATORS
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import OUTPUT_POLICY_FILE, parse_documents
from sluicegate.schemas.errors import BadInput

STAFF = {"id": "staff", "class": "staff_number", "pattern": "STAFF-([0-9]{4})", "keywords": ["staff-"]}


def custom_detector(**changed: Any) -> dict[str, Any]:
    """A user's detector as YAML gives it, with some keys changed."""
    return {**STAFF, **changed}


def faults(detector: dict[str, Any]) -> str:
    """What is wrong with a policy that has this detector."""
    document = {"rules": [{"match": {"topics": ["*"]}}], "detectors": [detector]}
    try:
        parse_documents({OUTPUT_POLICY_FILE: document})
    except PolicyFaults as refused:
        return str(refused)
    return ""


def test_the_shipped_detectors_are_sound() -> None:
    """Every id is there once, every class is one of ours, every validator exists, every class has a detector."""
    specs = load_builtin_specs()
    rows: list[DetectorSpec | Kind] = [*specs, *load_label_table().kinds]
    assert len({row.id for row in rows}) == len(rows)
    assert {row.klass for row in rows} == {*DATA_CLASSES, *PHRASE_CLASSES} - {"foreign_tenant"}
    assert {spec.validator for spec in specs} - {None} <= set(VALIDATORS)


def test_keywords_are_never_stricter_than_their_pattern() -> None:
    """Every detector with keywords still finds what it finds without them."""
    texts = [
        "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",
        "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",
        "a@example.com",
        "2001:db8::1f",
        "hooks.slack.com/services/T00000000/B00000000/XXXXXXXXXXXXXXXXXXXXXXXX",
        "password: Xy7!kdk2",
        "We guarantee it",
    ]
    bare = Detectors(
        [DetectorSpec(id=s.id, klass=s.klass, pattern=s.pattern, validator=s.validator) for s in load_builtin_specs()]
    )
    for text in texts:
        assert scan(text, Detectors.build()).findings == scan(text, bare).findings != ()


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (custom_detector(patern="x"), "unknown key `patern`; did you mean `pattern`?"),
        ({"id": "a", "class": "b"}, "`pattern` is missing"),
        (custom_detector(pattern=7), "expected text, found `7`"),
        (custom_detector(id="Staff 1"), "`Staff 1` is not valid here"),
        (custom_detector(**{"class": "Staff!"}), "`Staff!` is not valid here"),
        (custom_detector(validator="lunh"), "no validator `lunh`"),
        (custom_detector(pattern="(?=x)y"), "not valid RE2"),
        (custom_detector(pattern="a("), "not valid RE2"),
        (custom_detector(pattern="x" * 1001), "1 to 1000 characters"),
        (custom_detector(pattern=""), "1 to 1000 characters"),
        (custom_detector(pattern="a*"), "matches empty text"),
        (custom_detector(pattern="^a"), "anchor `^`"),
        (custom_detector(pattern=r"a\z"), "anchor"),
        (custom_detector(pattern="(a)(b)"), "2 groups"),
        (custom_detector(pattern="(?:a{1,200}){1,5}b{500}c{900}[^x]{900}x{900}(?i:q{900})w{900}e{900}"), "too large"),
        (custom_detector(keywords=["größe"]), "ASCII"),
        (custom_detector(keywords=["x" * 65]), "ASCII"),
        (custom_detector(keywords=["ab"] * 65), "`keywords` has more than 64 entries"),
        (custom_detector(pattern="abc", exclude_group_equal="x"), "has no group"),
        (custom_detector(confidence="certain"), "`certain` is not a known value"),
    ],
)
def test_a_wrong_detector_is_refused(data: dict[str, Any], expected: str) -> None:
    """The message names what is wrong; nothing wrong raises."""
    assert expected in faults(data)


@pytest.mark.parametrize("pattern", ["[^a]b", r"\^a", r"\$[0-9]+", "[$^]x", "[]$]x", "(?i)größe"])
def test_a_sound_pattern_is_taken(pattern: str) -> None:
    """What looks like an anchor and is none is no fault."""
    assert faults(custom_detector(pattern=pattern, keywords=[])) == ""


def test_an_own_detector_finds_its_group() -> None:
    """A user's detector covers its group alone, its keyword matches in any case, its class may be new."""
    assert faults(STAFF) == ""
    spec = DetectorSpec(id="staff", klass="staff_number", pattern="(?i)staff-([0-9]{4})", keywords=("STAFF-",))
    detectors = Detectors.build(builtin=False, extra=[spec])
    assert scan({"a": "see Staff-1234"}, detectors).findings == (
        Finding(("a",), False, "staff", "staff_number", 10, 14),
    )
    assert detectors.classes == {"staff_number"}


def test_an_own_pattern_stays_within_an_entry() -> None:
    """A greedy pattern that could reach over entries matches in each of them by itself."""
    spec = DetectorSpec(id="x", klass="x", pattern="begin[^!]*end")
    detectors = Detectors.build(builtin=False, extra=[spec])
    assert scan({"a": "begin", "b": "end"}, detectors).findings == ()
    findings = scan({"a": "begin 1 end", "b": "2", "c": "begin 3 end"}, detectors).findings
    assert [finding.path for finding in findings] == [("a",), ("c",)]


def test_a_group_without_a_part_in_the_match_hides_nothing() -> None:
    """Where the group took no part, the whole match is covered."""
    spec = DetectorSpec(id="x", klass="x", pattern="id=([0-9]+)|secret")
    findings = scan({"a": "id=77 secret"}, Detectors.build(builtin=False, extra=[spec])).findings
    assert [(finding.start, finding.end) for finding in findings] == [(3, 5), (6, 12)]


def test_an_id_is_taken_once() -> None:
    """An own detector cannot stand for a shipped one, nor for another of its own."""
    with pytest.raises(BadInput, match="the id `card` is taken"):
        Detectors.build(extra=[DetectorSpec(id="card", klass="card", pattern="x")])


def test_a_wrong_own_detector_builds_nothing() -> None:
    """A wrong pattern cannot be built."""
    with pytest.raises(BadInput, match="not valid RE2"):
        Detectors.build(extra=[DetectorSpec(id="x", klass="x", pattern="(")])
    with pytest.raises(BadInput, match="has no group"):
        Detectors.build(tenant_patterns=["tenant-[a-z]+"])


def test_another_tenants_identifier_is_a_finding() -> None:
    """The job's own tenant may be named in any case; without one every tenant is foreign."""
    detectors = Detectors.build(builtin=False, tenant_patterns=["(?i)tenant[-_/:]([a-z0-9-]+)"])
    document = {"a": "tenant/ACME and tenant:globex", "tenant-initech": 1, "n": "tenant_acme-2"}
    findings = scan(document, detectors, tenant="Acme").findings
    assert [(finding.path, finding.in_key, finding.start) for finding in findings] == [
        (("a",), False, 23),
        (("tenant-initech",), True, None),
        (("n",), False, 7),
    ]
    assert len(scan(document, detectors).findings) == 4
    assert {finding.klass for finding in findings} == {"foreign_tenant"}


def test_a_group_can_be_excluded() -> None:
    """A match whose group is the excluded text is none."""
    spec = DetectorSpec(id="org", klass="org", pattern="org=([a-z]+)", exclude_group_equal="Ours")
    detectors = Detectors.build(builtin=False, extra=[spec])
    assert [finding.start for finding in scan({"a": "org=ours org=theirs"}, detectors).findings] == [13]


def test_phrases_are_text() -> None:
    """A phrase is found in any case and over any space; marks in it mean themselves."""
    document = OutputPolicyDocument(phrases={"promise": ["by next (business) day", "100 % safe"]})
    detectors = Detectors.build(builtin=False, extra=collect_custom_detectors(document).specs)
    assert len(scan({"a": "By  next\n(Business) day; 100 % SAFE"}, detectors).findings) == 2
    assert scan({"a": "by next business day"}, detectors).findings == ()


def test_building_detectors_leaves_nothing_to_the_first_scan() -> None:
    """What is worked out once a process is worked out there, so no document waits for it."""
    compile_lookalike_pattern.cache_clear()
    Detectors.build(builtin=False)
    assert compile_lookalike_pattern.cache_info().currsize == 1


def test_no_character_is_missing_from_the_blocks() -> None:
    """What is outside of the blocks that are gone through is seen as what it is, by this Python's Unicode."""
    inside = {code for block in _BLOCKS for code in block}
    outside = (code for code in range(0x7F, sys.maxunicode + 1) if code not in inside)
    assert [
        hex(code) for code in outside if _normalize_character(code) != chr(code) and not 0xD800 <= code < 0xE000
    ] == []
