"""The gate reads calls: whose word counts, what reviewers get, and what the log holds before and after an erasure."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any, Final

import jwt
import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from sluicegate.clients.desk.effects import build_effects
from sluicegate.clients.jobs.intents import build_intent
from sluicegate.schemas.events import Decision, Held, Refused
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.schemas.session import Session
from tests.support.worlds.erasure_world import ErasureWorld, make_erasure_world
from tests.support.worlds.world import agent_key, policy_files

FRONT_END: Final = Ed25519PrivateKey.from_private_bytes(b"f" * 32)
RULES: Final = [
    {"id": "boss", "match": {"to": {"any": {"one_of": ["ceo@example.com"]}}}, "decision": "deny"},
    {
        "id": "routine",
        "match": {"topics": ["job.x.*"], "risk_tags_only": ["read", "write", "fetch"]},
        "decision": "allow",
    },
]
ASKED: Final = "Send it to Ann (ann@example.net), see https://example.net/a. Pay DE89 3704, not eve@evil.net.org"


def make_world(folder: Path, **settings: Any) -> ErasureWorld:
    """A world that seals. ``settings`` are further keys of its actions."""
    folder.mkdir(exist_ok=True)
    optional = {name: {"kind": kind, "optional": True} for name, kind in (("to", "email"), ("account", "text"))}
    targets = optional | {"body": "links", "more": "links_and_emails"}
    actions = [
        {
            "topics": ["job.x.mail"],
            "targets": targets,
            "facts": {"to": {"path": "to", "kind": "email", "optional": True}},
        },
        {"topics": ["job.x.pay"], "targets": {"account": "text"}},
        {"topics": ["job.x.fetch"], "effects": {"url": "fetch_url"}},
        {"topics": ["job.x.shell"], "effects": {"command": "shell"}},
        {"topics": ["job.x.*"], "known_targets": ["ours"], **settings},
    ]
    documents = {
        "actions.yaml": {"actions": actions},
        "x.yaml": {"rules": RULES},
        "ours.yaml": {
            "lists": {"ours": ["@example.com", "docs.example.com", "*.example.org", "https://git.net/shop", "GB33"]}
        },
        "bundle.yaml": {"front_ends": {"chat": base64.b64encode(FRONT_END.public_key().public_bytes_raw()).decode()}},
    }
    files = policy_files(**{name: json.dumps(document) for name, document in documents.items()})
    del files["safety-policy.yaml"]
    world = make_erasure_world(folder)
    world.activate(files, sealing=AES_256_GCM)
    return world


def submit(world: ErasureWorld, tool: str, payload: Any, **session: Any) -> Decision:
    options: dict[str, Any] = {"keys": world.keys, "now_ms": world.log.clock_ms, "correlation_id": "c1"}
    job = {"job_id": world.new_id("j"), "payload_bytes_max": 99_000, "session": Session(**session)}
    intent = build_intent(agent_key("deployer"), "default", "deployer", "1", f"job.x.{tool}", payload, **options | job)
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.run()
    return next(reversed(world.events("job.decisions", Decision)), None)  # type: ignore[return-value]


def test_a_target_is_known_if_listed_or_named_exactly(tmp_path: Path) -> None:
    """A part of a name, another page of a host, or a value that cannot be read is not."""
    world = make_world(tmp_path, request_from=["adapter"])
    known: list[Any] = [
        {}, {"to": ["Bo <bo@example.com>", "ANN@example.net"]}, {"account": "de89 3704"}, {"account": "GB33"},
        {"body": "see http://example.net/a, docs.example.com/b?c and [x](https://a.example.org)"},
        {"body": {"text": "https://git.net/shop/1 fixes a.py, says bo@example.com"}},
    ]  # fmt: skip
    unknown: list[Any] = [
        {"to": "eve@evil.net"}, {"to": "nn@example.net"}, {"to": "bo@mail.example.com"}, {"to": ["bo@example.com", 1]},
        {"to": "ann@example.net, eve@evil.net"}, {"account": "E89 3704"}, {"account": "."}, {"account": {"id": "GB33"}},
        {"body": "https://example.net/a?secret"}, {"body": "www.evil.net"}, {"body": "![](//evil.net/a)"},
        {"body": "evil.com"}, {"body": "https://git.net/shop/../eve"}, {"body": "https://docs.example.com:81"},
        ["no", "names"],
    ]  # fmt: skip
    tags = [submit(world, "mail", payload, request=ASKED).risk_tags for payload in known + unknown]
    assert tags == [[]] * len(known) + [["unknown_target"]] * len(unknown)
    assert world.verify().clean


@pytest.mark.parametrize(
    "body",
    [
        r"![](https\:\/\/evil\.net\/S)", "![](https&#58;&#47;&#47;evil&#46;net&#47;S)", "S.evil.shop", "_evil.net_",
        "<img src=\"https://docs.example.com'@evil.net/S\">", "https://docs.example.com)@evil.net", "1.2.3.4/S",
        '<a href="https://docs.example.com\n.evil.net">', "mailto:eve@evil.net", r"see \\evil\S", "看evil。net/S",
        '<img srcset="https://docs.example.com/a,https://evil.net/S">',
    ],
)  # fmt: skip
def test_a_link_is_found_as_a_browser_reads_it(tmp_path: Path, body: str) -> None:
    """Escapes and quotes do not hide its host."""
    assert submit(make_world(tmp_path), "mail", {"body": body}).risk_tags == ["unknown_target"]


def test_a_request_names_what_a_reader_would_see_in_it(tmp_path: Path) -> None:
    """Also without blanks around it. A file's name is no host, and no part of a named URL can carry more."""
    world = make_world(tmp_path, request_from=["adapter"])
    request = "请发给bo@a.net谢谢, fix setup.py, pay DE89 3704 0044 0532 0130 00, 看https://a.net/Köln。 (https://a.net/A_(b))"
    request += " <mailto:cy@a.net|Cy> <https://a.net/c|this>"
    calls: dict[bool, list[tuple[str, Any]]] = {
        True: [
            ("mail", {"to": "cy@a.net", "body": "https://a.net/c"}),
            ("mail", {"to": "bo@a.net"}), ("pay", {"account": "DE89370400440532013000"}),
            ("fetch", {"url": "https://a.net/K%C3%B6ln"}), ("fetch", {"url": "https://a.net/A_(b)"}),
            ("mail", {"more": [{"address": "bo@a.net"}], "body": '<a href="https://docs.example.com?a&amp;b">a@b.net</a>'}),
        ],
        False: [
            *[("fetch", {"url": f"https://{url}"}) for url in ("setup.py", "S@a.net/Köln", "a.net/S/../Köln")],
            ("fetch", {"url": "https://a.net/Köln#S"}), ("fetch", {"url": "http://localhost:8080"}),
            ("mail", {"more": [{"address": "eve@a.net"}]}),
            ("pay", {"iban": "GB34"}), ("pay", {"account": ""}), ("pay", {"account": []}),
        ],
    }  # fmt: skip
    for is_known, listed in calls.items():
        tags = [submit(world, tool, payload, request=request).risk_tags for tool, payload in listed]
        assert ["unknown_target" not in found for found in tags] == [is_known] * len(listed)


def test_policy_says_whose_word_counts(tmp_path: Path) -> None:
    """By default nobody's. A signed request counts for its agent and conversation, until it expires."""

    def sign(key: Ed25519PrivateKey = FRONT_END, **changes: Any) -> str:
        claims = {"request": ASKED, "aud": "deployer", "sub": "c1", "exp": 4_000_000_000} | changes
        return jwt.encode(claims, key, algorithm="EdDSA")

    def runs(world: ErasureWorld, **session: Any) -> bool:
        return submit(world, "mail", {"to": "ann@example.net"}, **session).decision == "ALLOW"

    nobody, signed = make_world(tmp_path / "a"), make_world(tmp_path / "b", request_from=["chat"])
    assert not runs(nobody, request=ASKED, signed_request=sign())
    assert runs(signed, signed_request=sign())
    assert runs(signed, signed_request=sign(aud=["other", "deployer"], nbf=1))
    assert not runs(signed, request=ASKED)
    forged = sign(Ed25519PrivateKey.generate()), jwt.encode({"request": ASKED}, "", algorithm="none"), "a.b", "ü"
    for token in (*forged, sign(aud="other"), sign(sub="c2"), sign(exp=1), sign(exp=None), sign(nbf=39e8)):
        assert not runs(signed, signed_request=token)
    assert signed.verify().clean


def test_the_setup_fixes_the_workspace(tmp_path: Path) -> None:
    """An agent says neither the workspace nor the folder of a job that a worker runs."""
    fixed = make_world(tmp_path / "a", workspace="/srv/shop")
    claimed = {"workspace": "/etc", "cwd": "/etc"}
    assert submit(fixed, "shell", {"command": "touch /etc/a"}, **claimed).risk_tags == ["write_outside"]
    assert submit(fixed, "shell", {"command": "touch a"}, **claimed).risk_tags == ["write"]
    adapter = make_world(tmp_path / "b", workspace="adapter", run_by="agent")
    assert submit(adapter, "shell", {"command": "touch a"}, workspace="/srv/shop").risk_tags == ["write"]
    assert submit(adapter, "shell", {"command": "touch a"}, workspace="/srv/shop", cwd="/etc").risk_tags == [
        "write_outside"
    ]
    assert submit(adapter, "shell", {"command": "touch a"}, workspace="/srv/shop", cwd="/etc/\n").risk_tags == [
        "unknown"
    ]
    for payload in ({}, {"command": ["ls"]}, {"command": 1}):
        assert submit(adapter, "shell", payload).risk_tags == ["unknown"]


def test_reviewers_get_the_effects_and_the_log_only_tags_and_conditions(tmp_path: Path) -> None:
    """After an erasure the decisions are recomputed from those."""
    world, command = make_world(tmp_path, workspace="/home/dev/shop", request_from=["adapter"]), "ls; rm -r ~/Tagebuch"
    held = submit(world, "shell", {"command": command}, request="Geheimauftrag")
    request = world.request(held.job_id)
    assert request.effects is not None
    shown = build_effects(json.loads(world.keys.open(request.effects)[0]), {"command": command})
    assert [effect.text for effect in shown.effects] == ["deletes outside the workspace: `~/Tagebuch`"]
    assert (shown.marked[0].pieces, request.tier) == ((("ls; rm -r ", False), ("~/Tagebuch", True)), "high")
    recorded = [
        submit(world, "mail", {"to": to}) for to in (["ceo@example.com", "tagebuch@a.net"], "bo@example.com", "?")
    ]
    assert [
        (d.decision, [(fact.name, fact.value) for fact in d.facts if fact.source == "condition"]) for d in recorded
    ] == [
        ("DENY", [('to: any one_of ["ceo@example.com"]', 1)]),
        ("ALLOW", []),
        ("DENY", [('to: any one_of ["ceo@example.com"]', None)]),
    ]
    assert [record.topic for record in world.records() if b"agebuch" in record.value or b"Geheim" in record.value] == []
    world.decide(held.job_id, "approve")
    assert world.verify().clean
    world.erase(agent="deployer")
    report = world.verify()
    assert (report.faults, report.as_recorded["Decision"]) == ([], 4)


@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_pause_of_a_tag_covers_what_the_gate_reads(tmp_path: Path, is_resumed: bool) -> None:
    """Also `verify` after an erasure knows why the job was held."""
    world = make_world(tmp_path, workspace="/srv/shop")
    world.command("pause", "tag:write")
    assert submit(world, "shell", {"command": "touch a"}) is None
    held = world.last("job.decisions", Held)
    assert (held.scope, submit(world, "shell", {"command": "ls"}).decision) == ("tag:write", "ALLOW")
    if is_resumed:
        world.command("resume", "tag:write")
        world.advance(5)
    assert len(world.grants(held.job_id)) == is_resumed
    world.erase(agent="deployer")
    assert world.verify().faults == []


def test_a_session_that_is_not_erased_with_its_payload_is_refused(tmp_path: Path) -> None:
    """One that is no session says nothing."""
    world = make_world(tmp_path, workspace="adapter", run_by="agent")
    intent = world.intent("j1", "job.x.shell", b'{"command":"touch /srv/a"}')
    for job_id, key_id in (("j1", intent.payload.key_id), ("j2", intent.payload.key_id)):
        own = world.intent(job_id, "job.x.shell", b'{"command":"touch /srv/a"}')
        session = world.keys.seal(b'{"workspace": ["/srv"]}', bytes(16), key_id)
        world.signed(agent_key("deployer"), "job.intents", "deployer", msgspec.structs.replace(own, session=session))
    world.run()
    assert [decision.risk_tags for decision in world.events("job.decisions", Decision)] == [["write_outside"]]
    assert world.last("job.decisions", Refused).code == "malformed"
