"""Output review finds the secrets that Sluicegate makes, as common programs print them."""

from __future__ import annotations

import base64
import json
import random
import re
import secrets
import subprocess
import zipfile
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest
import yaml

from sluicegate.admin.tokens import TOKEN_PREFIX
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys import randomness
from sluicegate.streams.keys.logins import SERVICES, generate_password, save_logins
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.keys.tls import make_service_secrets
from sluicegate.streams.settings import Settings
from sluicegate.web.access.logins import create_link_code
from sluicegate.web.access.sessions import Sessions
from sluicegate.web.process import load_session_key
from tests.bench.honest.alterations import review_document

TEXT_FILES: Final = (
    *("keys/person.ken.key", "keys/gate.gate.key", "keys/agent.derived.key", "keys/agent.own.key"),
    *("keys/audit.token", "keys/keys.tls", "logins.json", "host.yaml"),
)
BINARY_FILES: Final = ("keys/agents.master", "keys/audits.master", "web/sessions.key")
READERS: Final = ("cat", "cat -n", "grep -H .", "grep -Hn .", "head -v -n 99")
ENCODERS: Final = ("base64", "base64 -w0", "od -Ax -tx1z", "od -An -tx1", "od -x", "od", "od -tx4", "od -c", "od -b")


@pytest.fixture(params=["this version", "0.3.0"])
def run_dir(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A run folder with secrets from a fixed seed. Those of 0.3.0 have no mark, and its passwords are shorter."""
    monkeypatch.setattr(secrets, "token_bytes", random.Random(1).randbytes)  # repeatable test data
    if is_old := request.param == "0.3.0":
        monkeypatch.setattr(randomness, "KEY_MARK", b"")
        monkeypatch.setattr(randomness, "TOKEN_MARK", "")
    settings = Settings(run_dir=tmp_path)
    keys.make_master(settings)
    keys.make_audit_master(settings)
    keys.create_person_key(settings, "ken")
    for service in keys.SIGNING_SERVICES:
        keys.create_service_key(settings, service)
    keys.create_agent_key(settings, "derived")
    keys.create_agent_ed25519_key(settings, "own")
    make_service_secrets(settings)
    load_session_key(settings)
    logins = ("admin", *SERVICES, "agent.bot", "acme.worker.deploy@host-1a2b3c")
    save_logins(settings.logins_path, {name: generate_password()[: 32 if is_old else None] for name in logins})
    names = ("gate.gate.key", "agents.master", "audit.token")
    files = {name: base64.b64encode((tmp_path / "keys" / name).read_bytes()).decode() for name in names}
    (tmp_path / "host.yaml").write_text(
        yaml.safe_dump({"enrolment": {"password": generate_password(), "files": files}})
    )
    return tmp_path


def run_shell(command: str, folder: Path) -> str:
    return subprocess.check_output(["sh", "-c", command], cwd=folder, timeout=60).decode(errors="replace")


def release(text: str) -> str:
    """Return what an agent gets of a tool's output, as a text and as a field."""
    documents = [review_document(document).document for document in (text, {"stdout": text, "stderr": ""})]
    return str(json.loads(documents[0] or b"0") + json.loads(documents[1] or b"0")["stdout"])


def dump_like_xxd(content: bytes) -> str:
    rows = ((at, content[at : at + 16]) for at in range(0, len(content), 16))
    return "".join(f"{at:08x}: {row.hex(' ', -2):39}  {re.sub(rb'[^ -~]', b'.', row).decode()}\n" for at, row in rows)


def test_no_secret_is_left_when_a_file_is_printed(run_dir: Path) -> None:
    """Certificates are public, so the one after a private key may stay."""
    for name in TEXT_FILES:
        content = (run_dir / name).read_text().partition("-----BEGIN CERTIFICATE")[0]
        parts = re.findall(r"[\w+/-]{32,}", content)
        assert parts
        for reader in READERS:
            released = release(run_shell(f"{reader} {name}", run_dir))
            assert [part for part in parts if part[-16:] in released] == [], (reader, name)


@pytest.mark.slow
def test_no_secret_is_left_when_a_file_is_encoded(run_dir: Path) -> None:
    """The key store and a backup count as a whole."""
    with closing(KeyStore(run_dir / "keystore.db", make=True)) as store:
        store.check()
    with zipfile.ZipFile(run_dir / "backup.zip", "w") as backup:
        for name in ("logins.json", "keys/keys.tls", *BINARY_FILES):
            backup.write(run_dir / name, name)
    for name in (*TEXT_FILES, *BINARY_FILES, "keystore.db", "backup.zip"):
        content = (run_dir / name).read_bytes()
        dumps = {encoder: run_shell(f"{encoder} {name}", run_dir) for encoder in ENCODERS}
        dumps |= {"xxd": dump_like_xxd(content), "xxd -p": content.hex("\n", -30) + "\n"}
        for encoder, dump in dumps.items():
            assert re.fullmatch(r"(\[REDACTED\][\s*]*([0-9a-f]{6,7}\n)?){2}", release(dump)), (encoder, name)


def test_keys_that_cat_joins_are_found(run_dir: Path) -> None:
    """The files end without a line break."""
    assert release(run_shell("cat keys/*.key", run_dir)) == "[REDACTED]" * 2
    released = release(run_shell("cat keys/*", run_dir))
    assert [name for name in TEXT_FILES[:5] if (run_dir / name).read_text()[-16:] in released] == []


@pytest.mark.parametrize("command", ["cat", "cat -v", "cat -A", "base64"])
def test_binary_keys_are_found_when_they_are_printed(command: str, tmp_path: Path) -> None:
    """`cat` joins the files, so a key starts where another ends."""
    dice = random.Random(1)  # repeatable test data
    for _ in range(20):
        (tmp_path / "keys").write_bytes(b"".join(randomness.KEY_MARK + dice.randbytes(26) for _ in range(3)))
        assert re.fullmatch(r"(\[REDACTED\]\n?)+", release(run_shell(f"{command} keys", tmp_path)))


def test_the_characters_beside_a_dump_are_not_read_as_cells() -> None:
    """`xxd -g1` shows the second line of this key as `be` and more characters."""
    content = b"ed25519:c2drZXlfbeQ1mW7xTzR4nKp9LsVy3HgJ6uXoYt2iNwZ8qMrP5kU="
    rows = ((at, content[at : at + 16]) for at in range(0, len(content), 16))
    dump = "\n".join(f"{at:08x}: {row.hex(' '):47}  {row.decode()}" for at, row in rows)
    assert release(dump) == "[REDACTED]" * 2


def test_a_key_is_found_in_an_array_of_c(run_dir: Path) -> None:
    """This is what `xxd -i` prints."""
    for name in ("keys/agents.master", "keys/person.ken.key"):
        cells = [f"0x{byte:02x}" for byte in (run_dir / name).read_bytes()]
        rows = ",\n  ".join(", ".join(cells[at : at + 12]) for at in range(0, len(cells), 12))
        assert release(f"unsigned char key[] = {{\n  {rows}\n}};\n") == "[REDACTED]\n};\n" * 2


def test_a_marked_secret_is_found_without_any_name(tmp_path: Path) -> None:
    """It may be in a variable of any name, or in a sentence."""
    key = randomness.generate_key()
    sessions = Sessions(key, tmp_path)
    session, cookie = sessions.begin("ken", "", 0)
    tokens = (TOKEN_PREFIX + secrets.token_hex(32), generate_password(), create_link_code(tmp_path, "ken", 0))
    for secret in (*tokens, cookie, sessions.make_form_token(session), base64.b64encode(key).decode(), key.hex()):
        assert release(f"A={secret}\nuse {secret} now\n") == "A=[REDACTED]\nuse [REDACTED] now\n" * 2
    raw = randomness.KEY_MARK + b"Q\xf1\x07z\nW\x90" + b"k" * 19
    for printed in (raw.decode(errors="replace"), repr(raw)):
        assert "k" not in release(printed)


@pytest.mark.parametrize(
    "text",
    [
        '{\n  "operator/ken": "oJ0Zb0kVqXhS1m7dW3yT9uEaLr5PcNf2GxKi8BvH4Ds="\n}',
        "golang.org/x/mod v0.43.0 h1:oJ0Zb0kVqXhS1m7dW3yT9uEaLr5PcNf2GxKi8BvH4Ds=",
        "q1Zr7LmV" * 8 + "\noJ0Zb0kVqXhS1m7dW3yT9uEaLr5PcNf2GxKi8BvH4Ds=\n-----END CERTIFICATE-----",
        "testThatTheReviewerSeesTheWholeRequestAtAllE",
        'KEY_MARK: Final = b"sgkey_"\n"""The first bytes of a key."""',
        dump_like_xxd(b"\x7fELF\2\1\1" + bytes(9) + b"\3\0>\0\1\0\0\0\xd0a" + bytes(6)),
    ],
)
def test_what_only_resembles_our_secrets_passes(text: str) -> None:
    """Public keys, hashes, the end of a certificate, a name, our own source, and the header of a program."""
    assert review_document(text).decision == "ALLOW"
