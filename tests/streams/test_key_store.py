"""The key store with a real file and real processes: an erased key is gone for every process and from the disk."""

from __future__ import annotations

import hmac
import os
import random
import sqlite3
import stat
import subprocess
import sys
import time
from collections import Counter
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from sluicegate.schemas.errors import BadInput, InvariantBroken, KeyErased, SealingError, Unavailable
from sluicegate.schemas.events import KeysErased
from sluicegate.schemas.key_ids import CLASSES, job_digits, job_key, quarantine_key
from sluicegate.schemas.key_tree import SEED_BYTES
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.streams.keys import store as key_store
from sluicegate.streams.keys.file import KeyFile
from sluicegate.streams.keys.request import ErasedUnit
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.races import Race

OCTOBER_MS, NOVEMBER_MS = 1_792_000_000_000, 1_795_000_000_000
WHY = ("asked to by the customer", "operator/omar")
SALT = bytes(SALT_BYTES)
HEAD = (
    "import sys\nfrom pathlib import Path\n"
    "from sluicegate.streams.keys.store import KeyStore\nstore = KeyStore(Path(sys.argv[1]), make=True)\n"
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "run" / "keystore.db"


@pytest.fixture
def store(path: Path) -> KeyStore:
    return KeyStore(path, make=True)


def key_of(job_id: str, agent: str = "support", at_ms: int = NOVEMBER_MS) -> str:
    return job_key("t", agent, at_ms, job_id).text


def held_of(job_id: str, request_id: str = "r", agent: str = "support") -> str:
    return quarantine_key(job_key("t", agent, NOVEMBER_MS, job_id), request_id).text


def seeds_in(path: Path) -> set[bytes]:
    """Every seed that the tables hold now, read by a connection of the test."""
    connection = sqlite3.connect(path)
    try:
        return {seed for (seed,) in connection.execute("SELECT seed FROM seeds")}
    finally:
        connection.close()


def on_disk(path: Path) -> bytes:
    """Every byte of the folder's files."""
    return b"".join(path.read_bytes() for path in sorted(path.parent.iterdir()))


def run(program: str, path: Path, *args: str) -> str:
    """Run a program in another process, with the store as `store`, and return its output."""
    done = subprocess.run(
        [sys.executable, "-c", HEAD + program, str(path), *args],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return done.stdout


def test_the_file_is_for_its_owner_only(store: KeyStore, path: Path) -> None:
    """File, journal and folder; a file that others may read is refused."""
    store.leaf(key_of("j"), create=True)
    assert {stat.S_IMODE(path.stat().st_mode) for path in path.parent.iterdir()} == {0o600}
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    path.chmod(0o640)
    with pytest.raises(BadInput, match="can be read by other users"):
        KeyStore(path).check()


def test_a_read_does_not_create_a_missing_store(path: Path) -> None:
    """A reader must not leave an empty store behind, in which every key would be unknown."""
    with pytest.raises(BadInput, match="no key store"):
        KeyStore(path).leaf(key_of("j"))
    assert not path.exists()


def test_a_unit_is_made_once_and_only_when_asked(store: KeyStore) -> None:
    """Reading makes nothing; a job's key stays what it was."""
    with pytest.raises(SealingError, match="has no keys of agent `support` for 2026-11"):
        store.leaf(key_of("j"))
    first = store.leaf(key_of("j"), create=True)
    assert store.leaf(key_of("j")) == first
    assert KeyStore(Path(store._database.name)).leaf(key_of("j"), create=True) == first


def test_every_name_has_a_key_of_its_own(store: KeyStore) -> None:
    """Jobs, agents, months, classes and requests never share one."""
    names = [
        *[
            key_of(job, agent, at)
            for job in ("j", "k")
            for agent in ("support", "ops")
            for at in (OCTOBER_MS, NOVEMBER_MS)
        ],
        *[held_of(job, request) for job in ("j", "k") for request in ("r", "q")],
    ]
    assert len({store.leaf(name, create=True) for name in names}) == len(names)


@pytest.mark.parametrize("seed", range(4))
def test_an_erased_job_is_gone_and_every_other_key_is_unchanged(store: KeyStore, seed: int) -> None:
    """In any order, an erasure removes the job's key and its quarantine key, and no others."""
    rng = random.Random(seed)
    jobs = [f"job-{number}" for number in range(60)]
    keys = {job: (store.leaf(key_of(job), create=True), store.leaf(held_of(job))) for job in jobs}
    gone = rng.sample(jobs, 20)
    for job in gone:
        assert store.erase_job("t", "support", job, *WHY) == (ErasedUnit("support", "2026-11", before=False),)
    for name in [item(job) for job in gone for item in (key_of, held_of)]:
        with pytest.raises(KeyErased):
            store.leaf(name)
    left = {job: (store.leaf(key_of(job)), store.leaf(held_of(job))) for job in jobs if job not in gone}
    assert left == {job: keys[job] for job in left}


def test_what_was_erased_says_when_by_whom_and_why(store: KeyStore) -> None:
    """The error must not be mistaken for a fault."""
    store.leaf(key_of("j"), create=True)
    store.erase_job("t", "support", "j", *WHY)
    expected = r"was erased at 20\d\d-\d\d-\d\dT[0-9:]{8}\+00:00 by `operator/omar`: asked to by the customer"
    with pytest.raises(KeyErased, match=expected):
        store.leaf(key_of("j"))


def test_after_an_agents_erasure_nothing_of_it_opens(store: KeyStore) -> None:
    """All months, also for a job that comes later in one of them; other agents are not touched."""
    keys = StoreKeyring(store, may_create=True)
    names = [key_of(job, at_ms=at) for job in ("j", "k") for at in (OCTOBER_MS, NOVEMBER_MS)]
    envelopes = [keys.seal(b"{}", SALT, name) for name in names]
    other = keys.seal(b"{}", SALT, key_of("j", "ops"))
    erased = store.erase_agent("t", "support", *WHY)
    assert erased == (ErasedUnit("support", "2026-10", before=False), ErasedUnit("support", "2026-11", before=False))
    for envelope in envelopes:
        with pytest.raises(KeyErased):
            keys.open(envelope)
    for name in (key_of("new"), held_of("j")):
        with pytest.raises(KeyErased):
            store.leaf(name, create=True)
    assert keys.open(other) == (b"{}", SALT)


def test_months_narrow_an_erasure(store: KeyStore) -> None:
    """An erasure unit is a month of an agent: one of them can go alone."""
    for at in (OCTOBER_MS, NOVEMBER_MS):
        store.leaf(key_of("j", at_ms=at), create=True)
    store.erase_agent("t", "support", *WHY, months=["2026-10"])
    assert store.leaf(key_of("j"))
    with pytest.raises(KeyErased):
        store.leaf(key_of("j", at_ms=OCTOBER_MS))
    with pytest.raises(SealingError, match="is not a month"):
        store.erase_agent("t", "support", *WHY, months=["2026-1"])


def test_a_job_without_its_agent_is_erased_in_every_unit(store: KeyStore) -> None:
    """Every unit has a leaf for the job's hash, so no log has to be read. Other tenants are not affected."""
    agents = ("support", "ops", "billing")
    for agent in agents:
        store.leaf(key_of("j", agent), create=True)
    elsewhere = job_key("u", "support", NOVEMBER_MS, "j").text
    store.leaf(elsewhere, create=True)
    assert [unit.agent_id for unit in store.erase_job("t", None, "j", *WHY)] == sorted(agents)
    for agent in agents:
        with pytest.raises(KeyErased):
            store.leaf(key_of("j", agent))
        assert store.leaf(key_of("k", agent))
    assert store.leaf(elsewhere)


def test_a_destroyed_output_leaves_the_job_readable(store: KeyStore) -> None:
    """Destroying a quarantined output erases only its own key."""
    store.leaf(key_of("j"), create=True)
    store.erase_job("t", "support", "j", *WHY, output_only=True)
    assert store.leaf(key_of("j"))
    with pytest.raises(KeyErased):
        store.leaf(held_of("j"))


def test_erasing_again_does_nothing_and_says_so(store: KeyStore) -> None:
    """The first erasure's signer and reason are kept."""
    store.leaf(key_of("j"), create=True)
    store.erase_job("t", "support", "j", *WHY)
    assert store.erase_job("t", "support", "j", "another", "operator/eve")[0].before
    with pytest.raises(KeyErased, match="by `operator/omar`"):
        store.leaf(key_of("j"))


def test_what_cannot_be_erased_is_named(store: KeyStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """No keys, no reason, too many units or too many single jobs: nothing changes, and the error says what to do."""
    with pytest.raises(BadInput, match="no keys of agent `nobody`"):
        store.erase_agent("t", "nobody", *WHY)
    for agent in ("support", "ops"):
        store.leaf(key_of("j", agent), create=True)
    with pytest.raises(BadInput, match="give a reason"):
        store.erase_job("t", "support", "j", " ", "me")
    monkeypatch.setattr(key_store, "UNITS_MAX", 1)
    with pytest.raises(BadInput, match="name an agent or months"):
        store.erase_job("t", None, "j", *WHY)
    monkeypatch.setattr(key_store, "PUNCTURES_MAX", 2)
    for job in ("a", "b"):
        store.erase_job("t", "support", job, *WHY)
    with pytest.raises(BadInput, match="erase the whole month of this agent"):
        store.erase_job("t", "support", "j", *WHY)
    assert store.leaf(key_of("j"))
    store.erase_agent("t", "support", *WHY)


@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.campaign) for seed in (1, 2)]])
def test_erased_bytes_are_not_on_the_disk(store: KeyStore, path: Path, seed: int) -> None:
    """No file of the folder holds a seed that is in no table any more, whatever was made and erased before."""
    rng = random.Random(seed)
    agents = [f"agent-{number}" for number in range(6)]
    for agent in agents:
        store.leaf(key_of("j", agent), create=True)
    ever = seeds_in(path)
    for _ in range(40):
        store.erase_job("t", rng.choice(agents), f"job-{rng.randrange(10**6)}", *WHY)
        ever |= seeds_in(path)
    store.erase_agent("t", "agent-3", *WHY)
    gone, disk = ever - seeds_in(path), on_disk(path)
    assert len(gone) > 100
    assert [seed.hex() for seed in gone if seed in disk] == []
    assert all(seed in disk for seed in seeds_in(path))


def test_an_erased_seed_is_overwritten(store: KeyStore, path: Path) -> None:
    """Erasure does not rely on `secure_delete`."""
    store.leaf(key_of("j"), create=True)
    before = seeds_in(path)
    store._database.get_connection().execute("PRAGMA secure_delete = OFF")
    store.erase_agent("t", "support", *WHY)
    assert not any(seed in on_disk(path) for seed in before)


def test_a_seed_in_a_slot_is_never_copied(store: KeyStore, path: Path) -> None:
    """An erasure overwrites only the slot. Without `secure_delete`, every row that SQLite moves would leave a copy."""
    rng = random.Random(0)
    agents = [f"agent-{number}" for number in range(10)]
    kept = [store.leaf(key_of("kept", agent), create=True) for agent in agents]
    store.erase_job("t", None, "before", *WHY)
    connection = store._database.get_connection()
    connection.execute("PRAGMA secure_delete = OFF")
    ever, slot_counts = seeds_in(path), []
    for agent in agents[:5]:
        store.erase_job("t", rng.choice(agents[5:]), f"job-{rng.random()}", *WHY)
        ever |= seeds_in(path)
        store.erase_agent("t", agent, *WHY)
        slot_counts += connection.query("SELECT count(*) FROM slots")
    disk = on_disk(path)
    found = Counter(piece for at in range(len(disk)) if (piece := disk[at : at + SEED_BYTES]) in ever)
    assert found == Counter(seeds_in(path))
    assert [store.leaf(key_of("kept", agent)) for agent in agents[5:]] == kept[5:]
    assert len(set(slot_counts)) == 1, "free slots are reused"
    assert connection.query("PRAGMA freelist_count") == [(0,)], "a free page can keep what a rollback has undone"


def test_a_killed_process_leaves_nothing_of_an_erased_key(store: KeyStore, path: Path) -> None:
    """Killed after its commit and before the journal was wiped: the next to open the file wipes it."""
    store.leaf(key_of("j"), create=True)
    before = seeds_in(path)
    program = (
        "import os\nfrom sluicegate.streams.keys.file import KeyFile\nwipe = KeyFile.wipe_journal\n"
        "def dying(self, connection):\n"
        "    wipe(self, connection) if self._pid_and_connection is None else os._exit(9)\n"
        "KeyFile.wipe_journal = dying\n"
        "store.erase_job('t', 'support', 'j', 'why', 'me')\n"
    )
    with pytest.raises(subprocess.CalledProcessError):
        run(program, path)
    gone = before - seeds_in(path)
    assert len(gone) == 2
    assert any(seed in on_disk(path) for seed in gone), "the journal was not left behind: this test shows nothing"
    KeyStore(path).check()
    assert not any(seed in on_disk(path) for seed in gone)


ERASING = (
    "for job in sys.argv[2:]:\n    store.erase_job('t', 'support', job, 'why', 'me')\n    print(job, flush=True)\n"
)


def path_seeds(root: bytes, digits: str) -> set[bytes]:
    """Every seed from a root down to a leaf: what must be nowhere once the leaf is erased."""
    found, seed = {root}, root
    for digit in digits:
        seed = hmac.digest(seed, b"sluicegate.tree.v1" + bytes([int(digit, 16)]), "sha256")
        found.add(seed)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.campaign) for seed in range(1, 150)]])
def test_a_kill_at_any_moment_loses_no_key_and_undoes_no_erasure(store: KeyStore, path: Path, seed: int) -> None:
    """Erased keys stay erased and are not on the disk. Other keys are unchanged, and the file is intact."""
    rng = random.Random(seed)
    jobs = [f"job-{number}" for number in range(40)]
    keys = {job: store.leaf(key_of(job), create=True) for job in jobs}
    roots, erased = seeds_in(path), set[str]()
    while len(erased) < 20:
        done = set(list_until_killed(path, [job for job in jobs if job not in erased], rng))
        for job in jobs:
            try:
                assert store.leaf(key_of(job)) == keys[job]
                assert job not in done | erased
            except KeyErased:
                done.add(job)
        erased |= done
        disk = on_disk(path)
        for job in erased:
            assert not any(bytes_ in disk for root in roots for bytes_ in path_seeds(root, job_digits(job)))


def list_until_killed(path: Path, jobs: list[str], rng: random.Random) -> list[str]:
    """The jobs that a process said it had erased, one by one, until it was killed at some moment."""
    command = [sys.executable, "-c", f"{HEAD}{ERASING}", str(path), *jobs]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        lines = [process.stdout.readline() for _ in range(rng.randint(1, 6))]
        until = time.perf_counter() + rng.random() * 0.006  # the time that one erasure takes, or so
        while time.perf_counter() < until:
            pass
        process.kill()
        lines += process.stdout.readlines()
    return [line.strip() for line in lines if line.endswith("\n")]


def test_an_erasure_is_seen_by_other_processes_at_their_next_call(store: KeyStore, path: Path) -> None:
    """A key that this process remembers is not given once another one has erased it."""
    first = store.leaf(key_of("j"), create=True)
    assert run("print(store.leaf(sys.argv[2]).hex())", path, key_of("j")) == f"{first.hex()}\n"
    assert store.leaf(key_of("j")) == first
    run("store.erase_job('t', 'support', 'j', 'why', 'me')", path)
    with pytest.raises(KeyErased):
        store.leaf(key_of("j"))
    assert store.leaf(key_of("k"))


@pytest.mark.parametrize("transactions_before", [0, 1], ids=["the tables", "the unit"])
def test_processes_that_begin_at_once_agree_on_a_key(
    store: KeyStore, path: Path, monkeypatch: pytest.MonkeyPatch, transactions_before: int
) -> None:
    """Another process creates the tables or the unit just after this process has found them missing.

    With two seeds for one unit, one process's data would be lost.
    """
    transaction = store._database.transaction
    begun: list[sqlite3.Connection] = []
    keys_of_other: list[str] = []

    def let_other_go_first(connection: sqlite3.Connection, **_: bool) -> AbstractContextManager[None]:
        if len(begun) == transactions_before:
            keys_of_other.append(run("print(store.leaf(sys.argv[2], create=True).hex())", path, key_of("j")).strip())
        begun.append(connection)
        return transaction(connection)

    monkeypatch.setattr(store._database, "transaction", let_other_go_first)
    key = store.leaf(key_of("j"), create=True)
    assert keys_of_other == [key.hex()]
    assert len(seeds_in(path)) == len(CLASSES)


@pytest.fixture
def race(store: KeyStore, monkeypatch: pytest.MonkeyPatch) -> Race:
    """A race for the lock of a store that has the keys of one month."""
    store.leaf(key_of("j"), create=True)
    race = Race()
    monkeypatch.setattr(store, "_lock", race.watch(store._lock))
    return race


def test_a_thread_never_sees_half_an_erasure(store: KeyStore, race: Race, monkeypatch: pytest.MonkeyPatch) -> None:
    """Threads share one connection. A reader inside the eraser's transaction would report the key as lost."""
    monkeypatch.setattr(store, "_record_erasure", race.pause_before(store._record_erasure))
    erasure, read = race.run(lambda: store.erase_job("t", "support", "j", *WHY), lambda: store.leaf(key_of("j")))
    assert erasure.exception() is None
    with pytest.raises(KeyErased):
        read.result()


def test_two_threads_can_erase_at_once(store: KeyStore, race: Race, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both erasures are recorded, and other jobs keep their keys."""
    kept = store.leaf(key_of("keep"))
    monkeypatch.setattr(store, "_record_erasure", race.pause_before(store._record_erasure))
    first, second = race.run(
        lambda: store.erase_job("t", "support", "j", *WHY), lambda: store.erase_job("t", "support", "k", *WHY)
    )
    assert (first.exception(), second.exception()) == (None, None)
    assert {erasure.job_digits for erasure in store.list_unlogged("t", "") if isinstance(erasure, KeysErased)} == {
        job_digits("j"),
        job_digits("k"),
    }
    assert store.leaf(key_of("keep")) == kept


def test_a_reading_thread_does_not_cache_a_key_that_is_being_erased(
    store: KeyStore, race: Race, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the erasure ran between reading a seed and caching it, the store would go on issuing the erased key."""
    store.close()  # empties the cache, so that the reader has to read the file
    monkeypatch.setattr(store._wrapping, "unwrap", race.pause_before(store._wrapping.unwrap))
    read, erasure = race.run(lambda: store.leaf(key_of("j")), lambda: store.erase_job("t", "support", "j", *WHY))
    assert (read.exception(), erasure.exception()) == (None, None)
    with pytest.raises(KeyErased):
        store.leaf(key_of("j"))


def test_a_thread_waits_only_for_a_limited_time(store: KeyStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise threads would pile up behind a database or a KMS that hangs."""
    monkeypatch.setattr(key_store, "BUSY_SEC_MAX", 0)
    with store._lock, pytest.raises(Unavailable, match="has been busy"):
        store.check()


def test_a_forked_process_opens_the_file_anew(store: KeyStore) -> None:
    """SQLite connections must not cross a fork. The parent's connection keeps working."""
    first = store.leaf(key_of("j"), create=True)
    file = store._database
    assert isinstance(file, KeyFile)
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        actual = store.leaf(key_of("j"))
        own = file._pid_and_connection is not None and file._pid_and_connection[0] == os.getpid()
        os.write(writing, actual if own else b"the parent's connection")
        os._exit(0)
    os.waitpid(child, 0)
    assert os.read(reading, 100) == first
    os.close(reading)
    os.close(writing)
    assert store.leaf(key_of("j")) == first


def test_a_damaged_or_newer_store_is_named(path: Path, store: KeyStore) -> None:
    """The process must exit: a lost key must not be taken for an erasure or for a fault of its job."""
    store.leaf(key_of("j"), create=True)
    connection = sqlite3.connect(path)
    with connection:
        connection.execute("DELETE FROM seeds")
    connection.close()
    with pytest.raises(InvariantBroken, match="no longer has key"):
        store.leaf(key_of("j"))
    store.close()
    connection = sqlite3.connect(path)
    connection.execute("PRAGMA user_version = 7")
    connection.close()
    with pytest.raises(Unavailable, match="has format 7"):
        store.leaf(key_of("j"))
    path.write_bytes(b"no database" * 1_000)
    with pytest.raises(Unavailable, match="is damaged"):
        store.leaf(key_of("j"))


def test_opening_makes_no_unit(store: KeyStore) -> None:
    """Decrypting an envelope that names an unknown unit does not create it, even for a keyring that may create keys."""
    sealed = StoreKeyring(store, may_create=True).seal(b"{}", SALT, key_of("j"))
    sealed.key_id = key_of("j", "ghost")
    with pytest.raises(SealingError, match="has no keys of agent `ghost`"):
        StoreKeyring(store, may_create=True).open(sealed)
