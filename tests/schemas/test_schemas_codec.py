"""Encoding and decoding events: valid events round-trip, and everything else is refused."""

from __future__ import annotations

import contextlib
import random
import struct
import subprocess
import sys
import types
import typing
from typing import Any

import msgspec
import pytest

from sluicegate.schemas import codec as codec_module
from sluicegate.schemas.catalogue import list_versions, parse_schema
from sluicegate.schemas.codec import MAGIC, Codec, get_decoder
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import EVENT_TYPES, Event, TimerFired
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.registry import FileRegistry, get_registry
from tests.support.races import Race

NAMES = sorted(EVENT_TYPES)
CODEC = Codec(get_registry(""))
TEXTS = ("", "a", "deploy", "job.deploy.prod", "{}", "Größe", "日本", "\u202e", "\x00", "x" * 300)
PINNED_TIMER = 1617197302
PINNED_GRANT_ID = "grant-b7bed21fba8a7a9c27b7ff08b122abe3"
NUMBERS = (0, 1, -1, 63, 64, 2**31, -(2**31), 2**63 - 1, -(2**63))

FIRST_USES = """
import sys, threading
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.catalogue import list_versions
from sluicegate.streams.contract.registry import get_registry
sys.setswitchinterval(1e-6)
codec, together = Codec(get_registry("")), threading.Barrier(4, timeout=60)
values = [bytes.fromhex(line) for line in sys.stdin]
def read():
    for value in values:
        together.wait()
        codec.decode(value)
threads = [threading.Thread(target=read) for _ in range(4)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
"""
"""A program in which four threads decode the first event of each type at the same moment."""


def random_value_of(kind: Any, rng: random.Random) -> Any:
    """Return a random value of a Python type, including edge cases."""
    origin, parts = typing.get_origin(kind), typing.get_args(kind)
    if origin is typing.Annotated:
        return random_value_of(parts[0], rng)
    if origin in (types.UnionType, typing.Union):
        inner = [part for part in parts if part is not type(None)]
        return None if rng.random() < 0.3 else random_value_of(inner[0], rng)
    if origin is typing.Literal:
        return rng.choice(parts)
    if origin is list:
        return [random_value_of(parts[0], rng) for _ in range(rng.randint(0, 3))]
    if origin is dict:
        return {random_value_of(str, rng): random_value_of(parts[1], rng) for _ in range(rng.randint(0, 3))}
    simple: dict[Any, Any] = {
        str: lambda: rng.choice(TEXTS),
        int: lambda: rng.choice(NUMBERS),
        float: lambda: rng.choice((0.0, -0.0, 0.5, 1e300, float("inf"))),
        bool: lambda: rng.random() < 0.5,
        bytes: lambda: rng.randbytes(rng.choice((0, 1, 64, 300))),
    }
    return simple[kind]() if kind in simple else some_struct(kind, rng)


def some_struct(cls: type[msgspec.Struct], rng: random.Random) -> Any:
    return cls(**{field.name: random_value_of(field.type, rng) for field in msgspec.structs.fields(cls)})


def events_of(name: str, count: int = 30) -> list[Event]:
    rng = random.Random(name)
    return [some_struct(EVENT_TYPES[name], rng) for _ in range(count)]


@pytest.mark.parametrize("name", NAMES)
def test_what_is_encoded_is_decoded(name: str) -> None:
    """Every field of every event type survives, the empty, the huge and the absent ones too."""
    for event in events_of(name):
        assert CODEC.decode(CODEC.encode(event)) == event


@pytest.mark.parametrize("name", NAMES)
def test_peeking_finds_the_job_id_that_decoding_finds(name: str) -> None:
    """The job index decodes only the id, and it must file each record under the job that a full decoding names."""
    for event in events_of(name, 5):
        assert CODEC.peek_job_id(CODEC.encode(event)) == getattr(event, "job_id", None)


@pytest.mark.parametrize("name", ["Intent", "Result", "Verdict"])
def test_cutting_off_new_fields_gives_the_bytes_of_a_round_trip(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """`verify` compares bytes, so the quick way to an older schema must choose exactly as the general way does.

    The test pretends that an earlier release lacked the event's last two fields.
    """
    current = list_versions(name)[-1]
    earlier, schema = current._replace(id=1), parse_schema(current)
    schemas = {earlier: schema | {"fields": schema["fields"][:-2]}, current: schema}
    monkeypatch.setattr(codec_module, "list_versions", lambda _: tuple(schemas))
    monkeypatch.setattr(codec_module, "parse_schema", schemas.get)
    registry = FileRegistry()
    monkeypatch.setattr(registry, "get_version", {version.id: version for version in schemas}.get)
    codec, oldest = Codec(registry), struct.pack(">bI", MAGIC, earlier.id)
    events = events_of(name)
    for event in events_of(name):
        plain = codec.decode(codec.encode_like(oldest, event))
        added = event.__struct_fields__[codec.count_fields(oldest) :]
        events += [plain, *(msgspec.structs.replace(plain, **{key: getattr(event, key)}) for key in added)]
    quick = [codec.encode(event) for event in events]
    assert {value.startswith(oldest) for value in quick} == {True, False}
    monkeypatch.setattr(codec_module, "_find_tail", lambda *_: None)
    assert [*map(Codec(registry).encode, events)] == quick


def test_threads_may_decode_the_first_event_of_a_type_concurrently() -> None:
    """Without the lock, about every second process ends with a segmentation fault."""
    values = "\n".join(CODEC.encode(events_of(name, 1)[0]).hex() for name in NAMES)
    for _ in range(5):
        done = subprocess.run(
            [sys.executable, "-c", FIRST_USES], check=False, input=values, capture_output=True, text=True
        )
        assert (done.returncode, done.stderr) == (0, "")


def test_no_thread_decodes_a_type_while_another_prepares_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """This overlap is what crashes msgspec. The test above hits it by chance, and this test forces it."""
    event = events_of("TimerFired", 1)[0]
    value, fresh, race = CODEC.encode(event), Codec(FileRegistry()), Race()
    make_decoder = race.pause_before(msgspec.msgpack.Decoder)
    steps: list[str] = []

    def prepare(cls: type[Event]) -> object:
        steps.append("begin")
        decoder = make_decoder(cls)
        steps.append("end")
        return decoder

    get_decoder.cache_clear()
    monkeypatch.setattr(codec_module, "_DECODER_LOCK", race.watch(codec_module._DECODER_LOCK))
    monkeypatch.setattr(msgspec.msgpack, "Decoder", prepare)
    first, second = race.run(lambda: fresh.decode(value), lambda: fresh.decode(value))
    assert first.result() == second.result() == event
    assert steps == ["begin", "end", "begin", "end"]


@pytest.mark.parametrize("name", NAMES)
def test_the_same_event_gives_the_same_bytes(name: str) -> None:
    """A replay writes what was written before, byte for byte, in another process as well."""
    fresh = Codec(FileRegistry())
    for event in events_of(name):
        assert fresh.encode(event) == CODEC.encode(event)


@pytest.mark.parametrize("name", NAMES)
def test_a_byte_left_over_is_refused(name: str) -> None:
    """Trailing bytes could carry a second message past a check of the first."""
    for event in events_of(name, 5):
        with pytest.raises(Undecodable, match="bytes follow"):
            CODEC.decode(CODEC.encode(event) + b"\x00")


@pytest.mark.parametrize("name", NAMES)
def test_hostile_bytes_raise_undecodable_and_nothing_else(name: str) -> None:
    """Truncated, corrupted and random bodies either decode or raise `Undecodable`."""
    rng = random.Random(name)
    for event in events_of(name, 10):
        good = CODEC.encode(event)
        cases = [good[: rng.randrange(len(good))] for _ in range(10)]
        for _ in range(20):
            bad = bytearray(good)
            bad[rng.randrange(5, max(len(bad), 6)) % len(bad)] = rng.randrange(256)
            cases.append(bytes(bad))
        cases += [good[:5] + rng.randbytes(rng.randrange(60)) for _ in range(20)]
        for case in cases:
            with contextlib.suppress(Undecodable):
                CODEC.decode(case)


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"\x00",
        b"\x00\x00\x00\x00",
        b"hello, world",
        b'{"job_id": "j"}',
        struct.pack(">bI", MAGIC, 1) + b"x",
        b"\x01" + bytes(20),
        bytes(5),
    ],
    ids=["empty", "one byte", "short", "text", "JSON", "unknown id", "another magic", "id zero"],
)
def test_what_is_no_wire_format_of_ours_is_refused(value: bytes) -> None:
    """Without the zero byte and a schema id of ours there is no event."""
    with pytest.raises(Undecodable):
        CODEC.decode(value)


def test_a_huge_declared_length_allocates_nothing() -> None:
    """A declared string length of 2^60 in a short body is refused before memory is allocated."""
    prefix = CODEC.encode(events_of("Intent", 1)[0])[:5]
    huge = b"\xfe\xff\xff\xff\xff\xff\xff\xff\x3f"  # the length 2^60 - 1 or so, as a zigzag varint
    with pytest.raises(Undecodable):
        CODEC.decode(prefix + huge + b"abc")


def test_a_field_of_the_wrong_kind_is_not_encoded() -> None:
    """A bug in a step fails when the event is written, not when it is read."""
    with pytest.raises((ValueError, TypeError)):
        CODEC.encode(TimerFired(owner="desk", key="k", timer_id="t", fire_at_ms="soon"))  # type: ignore[arg-type]


def test_ids_follow_from_the_schemas_content() -> None:
    """An id on the wire means the same forever: a changed schema gets another, an unchanged one keeps its own."""
    registry = FileRegistry()
    pinned = {"TimerFired": PINNED_TIMER}
    assert {name: registry.get_id(list_versions(name)[-1]) for name in pinned} == pinned
    assert len({registry.get_id(list_versions(name)[-1]) for name in NAMES}) == len(NAMES)


def test_a_derived_id_tells_its_parts_apart() -> None:
    """The same cause gives the same id; parts that only join to the same text do not."""
    assert derive_id("grant", "job", 1) == derive_id("grant", "job", 1)
    assert derive_id("grant", "job", 1) == PINNED_GRANT_ID
    others = {derive_id("grant", "jo", "b1"), derive_id("grant", "job1"), derive_id("request", "job", 1)}
    assert derive_id("grant", "job", 1) not in others
    assert len(others) == 3
