"""The key service over real HTTP with a real store: who gets which key, and who is refused."""

from __future__ import annotations

import json
import socket
import stat
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.processors.keys import service as key_service
from sluicegate.processors.keys.service import KeyService, NonceCache
from sluicegate.schemas.errors import BadInput, KeyErased, SealingError, Unavailable
from sluicegate.schemas.events import KeysMade
from sluicegate.schemas.key_ids import job_key, quarantine_key, to_unreviewed_key_id
from sluicegate.streams.keys import keyrings as key_client
from sluicegate.streams.keys.client import KeyClient, read_endpoint
from sluicegate.streams.keys.identity import HmacKey, Signer
from sluicegate.streams.keys.keyrings import ServiceKeyring
from sluicegate.streams.keys.request import (
    BODY_BYTES_MAX,
    WINDOW_MS,
    Erasure,
    KeyRefused,
    build_request_message,
    generate_nonce,
    sign_request,
)
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.races import Race
from tests.support.servers.key_service import (
    KEN,
    MONITOR,
    OPS,
    POOL,
    ROSA,
    SALT,
    SERVICES,
    SUPPORT,
    TENANT,
    KeyServiceWorld,
    build_key_request,
    key_of,
    now_ms,
    voucher_for,
    world,
)

__all__ = ["world"]


def quarantine_key_of(job_id: str, request_id: str) -> str:
    return quarantine_key(job_key(TENANT, "support", now_ms(), job_id), request_id).text


@pytest.mark.parametrize(("signer", "agent"), [(SUPPORT, "support"), (OPS, "ops")])
def test_an_agent_encrypts_and_decrypts_its_own_jobs(world: KeyServiceWorld, signer: Signer, agent: str) -> None:
    """This works with HMAC and Ed25519 signers. A keyring that reads the store directly has the same key."""
    keys = world.keyring(signer, may_create=True)
    sealed = keys.seal(b'{"a": 1}', SALT, key_of("j", agent))
    assert keys.open(sealed) == (b'{"a": 1}', SALT)
    assert StoreKeyring(world.store).open(sealed) == (b'{"a": 1}', SALT)


def test_an_agent_gets_no_other_agents_key(world: KeyServiceWorld) -> None:
    """Nor that of another tenant, nor that of a quarantined output of its own."""
    world.store.leaf(key_of("j", "ops"), create=True)
    world.store.leaf(key_of("j"), create=True)
    assert world.code(OPS, key_of("j", "ops")) == "given"
    assert world.code(SUPPORT, key_of("j", "ops")) == "not_yours"
    assert world.code(SUPPORT, key_of("j", tenant="other")) == "not_yours"
    assert world.code(SUPPORT, key_of("j"), tenant="other") == "not_yours"
    assert world.code(SUPPORT, quarantine_key_of("j", "r")) == "not_yours"


def test_an_agent_creates_keys_for_the_current_month_only(world: KeyServiceWorld) -> None:
    """Nobody would look for keys of another month. A read creates none."""
    day = 86_400_000
    assert world.code(SUPPORT, key_of("j")) == "unknown_unit"
    assert world.code(SUPPORT, key_of("j", at_ms=now_ms() + 40 * day), create=True) == "not_current"
    assert world.code(SUPPORT, key_of("j", at_ms=now_ms() - 40 * day), create=True) == "not_current"
    assert world.code(SUPPORT, key_of("j"), create=True) == "given"


def test_a_pool_gets_keys_of_jobs_and_makes_none(world: KeyServiceWorld) -> None:
    """A worker gets the key of a job that it was granted, but not of a quarantined output, and cannot create keys."""
    assert world.code(POOL, key_of("j"), create=True, grounds=[voucher_for(key_of("j"))]) == "not_yours"
    world.store.leaf(key_of("j"), create=True)
    assert world.code(POOL, key_of("j"), grounds=[voucher_for(key_of("j"))]) == "given"
    assert world.code(POOL, quarantine_key_of("j", "r"), grounds=[voucher_for(key_of("j"))]) == "not_yours"


def test_a_pool_gets_no_key_of_a_job_that_it_was_not_granted(world: KeyServiceWorld) -> None:
    """The voucher of another pool or of another job does not help, alone or in a batch."""
    world.store.leaf(key_of("j"), create=True)
    for key_id in (key_of("j"), to_unreviewed_key_id(key_of("j"))):
        for grounds in ([], [""], ["ä"], [voucher_for(key_id, "mail")], [voucher_for(key_of("k"))]):
            assert world.code(POOL, key_id, grounds=grounds) == "not_yours"
            batch = build_key_request("", verb="keys", key_ids=[key_id], grounds=grounds)
            assert world.post(sign_request(POOL, batch)) == (200, {"keys": {}})


def test_a_person_gets_no_key_of_a_request_that_they_may_not_read(world: KeyServiceWorld) -> None:
    """The log does not say that they got one."""
    world.store.leaf(key_of("j"), create=True)
    world.carried["r"] = {key_of("j")}
    world.outsiders.add(KEN.key_id)
    assert (world.code(KEN, key_of("j"), request_id="r"), world.log.issued) == ("not_a_reader", [])
    question = build_key_request("", verb="readable", grounds=["r", "q"])
    assert [world.post(sign_request(person, question))[1]["grounds"] for person in (KEN, ROSA)] == [[], ["r"]]


def test_only_a_pool_gets_the_key_of_an_unreviewed_output(world: KeyServiceWorld) -> None:
    """An agent that has a copy of `job.outputs` cannot read an output before its review."""
    world.store.leaf(key_of("j"), create=True)
    key_id = to_unreviewed_key_id(key_of("j"))
    world.carried["r"] = {key_of("j")}
    codes = [
        world.code(POOL, key_id, grounds=[voucher_for(key_of("j"))]),
        world.code(SUPPORT, key_id),
        world.code(ROSA, key_id, request_id="r"),
    ]
    assert codes == ["given", "not_yours", "not_yours"]


def test_a_person_gets_what_a_named_request_carries(world: KeyServiceWorld) -> None:
    """A reviewer gets only the keys of the approval request that they name, and cannot create keys."""
    world.store.leaf(key_of("j"), create=True)
    world.carried["r"] = {key_of("j")}
    assert world.code(ROSA, key_of("j"), request_id="r") == "given"
    assert world.code(ROSA, key_of("j")) == "not_yours"
    assert world.code(ROSA, key_of("j"), request_id="q") == "not_yours"
    assert world.code(ROSA, key_of("k"), request_id="r") == "not_yours"
    assert world.code(ROSA, key_of("j"), request_id="r", create=True) == "not_yours"


def test_a_key_that_a_person_gets_is_recorded_first(world: KeyServiceWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even a custom client cannot read a payload unlogged. Refusals and repeated requests add no record."""
    world.store.leaf(key_of("j"), create=True)
    world.carried["r"] = {key_of("j")}
    for request_id in ("q", "r", "r"):
        world.code(ROSA, key_of("j"), request_id=request_id)
    world.keyring(KEN, request_id="r", records_looks=True).leaf(key_of("j"))
    issued = [(one.person, one.request_id, getattr(one, "records_looks", None)) for one in world.log.issued]
    assert issued == [("rosa", "r", False), ("ken", "r", True)]

    def fail(_: object) -> None:
        raise Unavailable("Kafka does not answer")

    monkeypatch.setattr(world.log, "write", fail)
    assert world.code(KEN, key_of("j"), request_id="r") == "unavailable"


def test_a_quarantined_output_needs_a_committed_view_of_this_person_and_request(world: KeyServiceWorld) -> None:
    """Without a logged view nobody gets the key, and one person's view does not count for another."""
    world.store.leaf(key_of("j"), create=True)
    for request in ("r", "q"):
        world.carried[request] = {quarantine_key_of("j", "r"), quarantine_key_of("j", "q"), key_of("j")}
    assert world.code(ROSA, quarantine_key_of("j", "r"), request_id="r") == "not_viewed"
    world.viewed.add(("r", "rosa"))
    assert world.code(KEN, quarantine_key_of("j", "r"), request_id="r") == "not_viewed"
    assert world.code(ROSA, quarantine_key_of("j", "q"), request_id="r") == "not_viewed"
    assert world.code(ROSA, quarantine_key_of("j", "q"), request_id="q") == "not_viewed"
    sealed = StoreKeyring(world.store).seal(b"{}", SALT, quarantine_key_of("j", "r"))
    assert world.keyring(ROSA, request_id="r").open(sealed) == (b"{}", SALT)


def test_each_role_gets_what_its_work_needs_and_no_more(world: KeyServiceWorld) -> None:
    """Seeds, seeds of held outputs, new keys, the whole store, and erasing."""
    world.store.leaf(key_of("j"), create=True)

    def allowed(key_id: str = "", **fields: Any) -> set[str]:
        everybody: dict[str, Signer] = {**SERVICES, "agent": SUPPORT, "person": ROSA, "pool": POOL}
        return {
            name
            for name, key in everybody.items()
            if world.post(sign_request(key, build_key_request(key_id, **fields)))[0] == 200
        }

    assert allowed(key_of("j"), verb="seed") == {"gate", "outputs", "workflows", "auditor"}
    assert allowed(quarantine_key_of("j", "r"), verb="seed") == {"outputs", "auditor"}
    assert allowed(key_of("j", "workflow/refund"), verb="seed", create=True) == {"workflows"}
    assert allowed(key_of("j", "ops"), verb="seed", create=True) == set()
    assert allowed(key_of("j"), grounds=[voucher_for(key_of("j"))]) == {"agent", "pool"}
    assert allowed(verb="backup") == {"auditor"}
    assert allowed(verb="erase", erasure=Erasure("support", "j", [], "asked to")) == {"operator"}


def test_who_is_not_enrolled_gets_nothing(world: KeyServiceWorld) -> None:
    """Refused: an unknown key id, a wrong key for a known id, and a role that may not request keys."""
    world.store.leaf(key_of("j"), create=True)
    assert world.code(HmacKey("agent/ghost", b"g" * 32), key_of("j")) == "unknown_key"
    assert world.code(HmacKey("agent/support", b"g" * 32), key_of("j")) == "bad_signature"
    assert world.code(MONITOR, key_of("j")) == "unknown_key"
    assert world.code(HmacKey("agent/", b"g" * 32), key_of("j")) == "unknown_key"


def test_a_replayed_request_is_refused(world: KeyServiceWorld) -> None:
    """The same bytes are refused, and so is the same nonce in another request of the same client."""
    world.store.leaf(key_of("j"), create=True)
    body = sign_request(SUPPORT, build_key_request(key_of("j")))
    assert "key" in world.post(body)[1]
    assert world.post(body)[1]["code"] == "repeated"
    nonce = generate_nonce()
    assert [world.code(SUPPORT, key_of(job), nonce=nonce) for job in ("j", "k")] == ["given", "repeated"]
    assert world.code(POOL, key_of("j"), nonce=nonce, grounds=[voucher_for(key_of("j"))]) == "given"


def test_a_request_is_valid_for_a_minute(world: KeyServiceWorld) -> None:
    """Requests that are too old, from the future, or from before the service started are refused as stale."""
    world.store.leaf(key_of("j"), create=True)
    began = now_ms()
    for ahead, word in ((WINDOW_MS - 20_000, "given"), (WINDOW_MS + 20_000, "stale")):
        world.ahead_ms = ahead
        assert world.code(SUPPORT, key_of("j"), issued_at_ms=began + 1) == word
    world.ahead_ms = 0
    assert world.code(SUPPORT, key_of("j"), issued_at_ms=began + WINDOW_MS + 30_000) == "stale"
    assert world.code(SUPPORT, key_of("j"), issued_at_ms=began - 30_000) == "stale"


def test_a_nonce_is_remembered_as_long_as_its_request_could_be_valid() -> None:
    """A request dated a minute ahead is valid for two minutes. Then its nonce goes, even if its caller is silent."""
    nonces = NonceCache()
    nonces.use("a", "n", 0)
    with pytest.raises(KeyRefused, match="already sent"):
        nonces.use("a", "n", 2 * WINDOW_MS)
    nonces.use("b", "m", 2 * WINDOW_MS + 1)
    assert list(nonces._seen) == ["b"]


def test_requests_beyond_the_nonce_limit_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """The limit is per client, so others are not affected."""
    monkeypatch.setattr(key_service, "REQUESTS_PER_CALLER_MAX", 2)
    nonces = NonceCache()
    nonces.use("a", "1", 0)
    nonces.use("a", "2", 0)
    with pytest.raises(KeyRefused, match="more than 2 requests of `a`"):
        nonces.use("a", "3", 0)
    nonces.use("b", "3", 0)


@pytest.mark.parametrize("field", ["key_id", "create", "request_id", "issued_at_ms", "nonce", "tenant"])
def test_no_part_of_a_request_can_be_changed(world: KeyServiceWorld, field: str) -> None:
    """The signature is over its exact bytes."""
    world.store.leaf(key_of("j"), create=True)
    body = msgspec.json.decode(sign_request(SUPPORT, build_key_request(key_of("j"))))
    asked = msgspec.json.decode(msgspec.json.decode(json.dumps(body["question"]).encode(), type=bytes))
    other = {"create": True, "issued_at_ms": now_ms(), "nonce": "n" * 20}.get(field, f"{asked.get(field)}x")
    body["question"] = msgspec.to_builtins(json.dumps({**asked, field: other}).encode())
    assert world.post(json.dumps(body).encode())[1]["code"] == "bad_signature"


def test_a_record_signature_is_not_valid_for_a_key_request() -> None:
    """The signed message has its own domain prefix and includes the signer's name."""
    assert b"sluicegate.key_question.v1" in build_request_message("agent/a", b"q")
    assert build_request_message("agent/a", b"q") != build_request_message("agent/b", b"q")


@pytest.mark.parametrize(
    "body", [b"", b"{}", b"[]", b"\xff", b"null", b'{"question": "!", "by": "agent/support", "signature": ""}']
)
def test_a_malformed_request_is_refused(world: KeyServiceWorld, body: bytes) -> None:
    """The service answers 400 with the code `malformed` and keeps running."""
    assert world.post(body) == (400, {"code": "malformed", "error": world.post(body)[1]["error"]})


def test_bad_requests_get_a_clear_status(world: KeyServiceWorld) -> None:
    """Covers a wrong path or method, a body that is too long, and an invalid length, key id or nonce."""
    assert world.post(b"{}", "/keys")[0] == 404
    assert world.post(b"", method="GET")[0] == 501
    assert world.post(b"x" * (BODY_BYTES_MAX + 1))[0] == 400
    assert world.post(b"", **{"Content-Length": "-1"})[0] == 400
    assert world.code(SUPPORT, "nonsense") == "malformed"
    assert world.code(SUPPORT, key_of("j"), nonce="short") == "malformed"
    assert world.code(SUPPORT, key_of("j"), nonce="n" * 65) == "malformed"


def test_a_response_is_sent_in_one_write(world: KeyServiceWorld) -> None:
    """TCP would delay a second write by 40 ms on a keep-alive connection, and a worker sends a request per job."""
    host, port = world.service.endpoint.removeprefix("http://").split(":")
    with socket.create_connection((host, int(port)), timeout=30) as connection:
        for _ in range(10):
            words = sign_request(SUPPORT, build_key_request(key_of("j"), create=True))
            connection.sendall(f"POST /key HTTP/1.1\r\nContent-Length: {len(words)}\r\n\r\n".encode() + words)
            headers, _, body = connection.recv(65_536).partition(b"\r\n\r\n")
            assert f"Content-Length: {len(body)}".encode() in headers
            assert "key" in json.loads(body)


def test_an_erased_key_raises_key_erased_in_the_client(world: KeyServiceWorld) -> None:
    """The client raises the store's exception with the store's message."""
    keys = world.keyring(SUPPORT, may_create=True)
    sealed = keys.seal(b"{}", SALT, key_of("j"))
    world.store.erase_job(TENANT, "support", "j", "asked to", "operator/omar")
    with pytest.raises(KeyErased, match="by `operator/omar`: asked to"):
        world.keyring(SUPPORT).open(sealed)
    with pytest.raises(SealingError, match="has no keys of agent"):
        world.keyring(OPS).leaf(key_of("j", "ops"))
    with pytest.raises(KeyRefused, match="is not the key of a job of"):
        world.keyring(OPS).leaf(key_of("j"))


def test_a_keyring_cache_is_limited_in_size_and_time(world: KeyServiceWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client can decrypt an erased job only while the key is still in its cache."""
    keys = world.keyring(SUPPORT, may_create=True)
    sealed = keys.seal(b"{}", SALT, key_of("j"))
    world.store.erase_job(TENANT, "support", "j", "asked to", "operator/omar")
    assert keys.open(sealed) == (b"{}", SALT)
    monkeypatch.setattr(key_client, "CACHED_KEYS_MAX", 2)
    for job in ("k", "l"):
        keys.leaf(key_of(job))
    assert list(keys._cache) == [key_of("k"), key_of("l")]
    with pytest.raises(KeyErased):
        keys.open(sealed)
    monkeypatch.setattr(key_client, "CACHE_TTL_SEC", 0)
    last = keys.seal(b"{}", SALT, key_of("m"))
    world.store.erase_agent(TENANT, "support", "asked to", "operator/omar")
    with pytest.raises(KeyErased):
        keys.open(last)


def test_the_endpoint_is_for_its_owner_and_on_this_host(world: KeyServiceWorld, tmp_path: Path) -> None:
    """Only the owner can read the endpoint file, and stopping removes it. Requests never leave this host."""
    run_dir = tmp_path / "run"
    assert stat.S_IMODE((run_dir / "keys-endpoint").stat().st_mode) == 0o600
    assert read_endpoint(run_dir) == world.service.endpoint
    with pytest.raises(Unavailable, match="not an address on this machine"):
        ServiceKeyring(KeyClient(lambda: "http://203.0.113.1:80", SUPPORT, TENANT)).leaf(key_of("j"))
    with pytest.raises(Unavailable, match="cannot use port"):
        KeyService(world.answers, run_dir, int(world.service.endpoint.rpartition(":")[2]))
    world.service.stop()
    with pytest.raises(Unavailable, match="the key service does not run here"):
        read_endpoint(run_dir)
    with pytest.raises(Unavailable, match="does not answer"):
        world.keyring(SUPPORT).leaf(key_of("j"))


def test_an_answer_that_holds_no_key_is_an_error(world: KeyServiceWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client never uses a key of the wrong length, whatever the server sends."""
    monkeypatch.setattr(key_service, "_reply", lambda *_: (200, {"key": "c2hvcnQ="}))
    with pytest.raises(Unavailable, match="length >= 32"):
        world.keyring(SUPPORT).leaf(key_of("j"))


def test_concurrent_clients_get_the_right_keys(world: KeyServiceWorld) -> None:
    """Each of many clients that ask together gets the key of its own job."""
    actual: dict[str, bytes] = {}

    def ask(job: str) -> None:
        actual[job] = world.keyring(SUPPORT, may_create=True).leaf_to_seal(key_of(job))

    threads = [threading.Thread(target=ask, args=(f"j{number}",)) for number in range(16)]
    for thread in threads:
        thread.start()
    for item in threads:
        item.join()
    assert actual == {f"j{number}": world.store.leaf(key_of(f"j{number}")) for number in range(16)}


def test_concurrent_first_requests_of_a_month_log_its_keys_once(
    world: KeyServiceWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second request arrives when the month's keys are in the store, but not yet in the log."""
    race, manager = Race(), world.manager
    monkeypatch.setattr(manager, "_lock", race.watch(manager._lock))
    monkeypatch.setattr(world.log, "write", race.pause_before(world.log.write))
    first, second = race.run(
        lambda: world.keyring(SUPPORT, may_create=True).leaf_to_seal(key_of("j")),
        lambda: world.keyring(SUPPORT, may_create=True).leaf_to_seal(key_of("k")),
    )
    assert (first.result(), second.result()) == (world.store.leaf(key_of("j")), world.store.leaf(key_of("k")))
    assert [type(event) for event in world.log._events] == [KeysMade]


SERVICE = """
import sys
from pathlib import Path
from sluicegate.processors.keys.service import KeyResponder, KeyService
from sluicegate.streams.keys.identity import HmacKey
from sluicegate.streams.keys.store import KeyStore
from tests.support.worlds.key_log import make_key_manager
run = Path(sys.argv[1])
keys = {"agent/support": HmacKey("agent/support", b"s" * 32)}
store = KeyStore(run / "keystore.db", make=True)
manager = make_key_manager(store, [])
service = KeyService(KeyResponder(manager, "default", keys.get, lambda *_: False, lambda _: ()), run)
service.start()
print(service.endpoint, flush=True)
sys.stdin.read()
service.stop()
"""


def test_an_erasure_by_another_process_applies_to_the_next_request(tmp_path: Path) -> None:
    """The service runs in its own process and caches keys. Older versions of `erase` write to the file directly."""
    run_dir = tmp_path / "run"
    command = [sys.executable, "-c", SERVICE, str(run_dir)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as service:
        assert service.stdin is not None
        assert service.stdout is not None
        endpoint = service.stdout.readline().strip()
        sealed = ServiceKeyring(KeyClient(lambda: endpoint, SUPPORT, TENANT), may_create=True).seal(
            b"{}", SALT, key_of("j")
        )
        assert ServiceKeyring(KeyClient(lambda: endpoint, SUPPORT, TENANT)).open(sealed) == (b"{}", SALT)
        store = KeyStore(run_dir / "keystore.db")
        store.erase_job(TENANT, "support", "j", "asked to", "operator/omar")
        with pytest.raises(KeyErased):
            ServiceKeyring(KeyClient(lambda: endpoint, SUPPORT, TENANT)).open(sealed)
        service.stdin.close()
    assert service.returncode == 0
    with pytest.raises(BadInput, match="no key store"):
        KeyStore(run_dir / "elsewhere" / "keystore.db").check()
