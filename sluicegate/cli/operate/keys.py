"""`sluicegate backup`, `restore` and `keys`: everything that is not in the log."""

from __future__ import annotations

import io
import re
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer
from typer import Argument, Option

from sluicegate.cli.configuration import settings
from sluicegate.cli.options import AsOperator, JsonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.folder import keys_dir, operator_signer, read_private, service_signer, write_private
from sluicegate.streams.keys.logins import OPERATOR, READER

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

app = typer.Typer(no_args_is_help=True, help="Look after the key store and the certificates.")

BACKUP_BYTES_MAX: Final = 1_000_000_000
BACKUP_SEC_MAX: Final = 120.0
STORE: Final = "keystore.db"
LOGINS: Final = "logins.json"
NOTIFY: Final = "notify.yaml"
TENANT: Final = "tenant"
_KEY_FILE: Final = re.compile(r"keys/[^./][^/]*")


def backup(file: Annotated[Path, Argument(help="The new ZIP file.")], as_json: JsonOption = False) -> None:
    """Save the key store, the keys and the logins, while everything runs.

    The log is not in it: back up Kafka, too. Who has this file can act as anybody, so guard it.
    """
    import zipfile

    from sluicegate.streams.keys.client import key_client
    from sluicegate.streams.keys.request import StoreCopy

    out, found = Output(as_json), settings()
    client = key_client(found, service_signer(found, READER), BACKUP_SEC_MAX)
    files = {TENANT: found.tenant.encode(), STORE: client.ask(StoreCopy, BACKUP_BYTES_MAX, verb="backup").content}
    packed = io.BytesIO()
    try:
        names = [LOGINS, NOTIFY, *(f"keys/{path.name}" for path in sorted(keys_dir(found).glob("[!.]*")))]
        files |= {name: _place(found, name).read_bytes() for name in names if _place(found, name).is_file()}
        with zipfile.ZipFile(packed, "w") as archive:
            for name, content in files.items():
                archive.writestr(name, content)
        is_new = write_private(file, packed.getvalue(), replace=False)
    except OSError as error:
        raise BadInput(f"no backup was made: `{error.filename or file}` cannot be used ({error.strerror})") from None
    if not is_new:
        raise BadInput(f"`{file}` exists; give a new name, so that no backup is lost")
    out.result({"file": str(file), "files": sorted(files)})
    out.say(f"{file} holds the key store and the secrets of tenant {found.tenant}; keep it safe, on another machine")


def restore(
    file: Annotated[Path, Argument(help="A file of `sluicegate backup`.")],
    key_store_only: Annotated[bool, Option("--key-store-only", help="For the host of the key service.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Put a backup into the run folder. No file is overwritten.

    When the key service starts, it erases again what the log says was erased.
    """
    out, found = Output(as_json), settings()
    files = _unpacked(file)
    if (tenant := files.pop(TENANT).decode(errors="replace")) != found.tenant:
        raise BadInput(f"`{file}` is a backup of tenant `{escape_line(tenant)}`; set `tenant`, or give another file")
    wanted = {_place(found, name): each for name, each in files.items() if name == STORE or not key_store_only}
    try:
        other = [path for path, content in wanted.items() if path.exists() and path.read_bytes() != content]
        other += found.run_dir.glob(f"{STORE}-journal")  # SQLite would apply it to the restored file
        if other:
            raise BadInput(f"nothing was restored: `{other[0]}` is in the way; stop the processes, and move it away")
        for path, content in wanted.items():
            write_private(path, content, replace=False)
    except OSError as error:
        raise BadInput(f"cannot restore into `{found.run_dir}` ({error.strerror}); mend that and try again") from None
    out.result({"files": sorted(map(str, wanted))})
    out.say(f"restored {'the key store' if key_store_only else 'key store and secrets'} into {found.run_dir}")
    out.next("start the key service; then: sluicegate keys check")


def _place(found: Settings, name: str) -> Path:
    """Where a file of a backup belongs."""
    return {LOGINS: found.logins_path, NOTIFY: found.notify_file}.get(name) or found.run_dir / name


def _unpacked(file: Path) -> dict[str, bytes]:
    """The files of a backup, with their checksums checked. Raises BadInput."""
    import zipfile

    try:
        with zipfile.ZipFile(io.BytesIO(read_private(file, "give a file of `sluicegate backup`"))) as archive:
            files = {name: archive.read(name) for name in archive.namelist()}
    except (zipfile.BadZipFile, EOFError, RuntimeError, ValueError) as error:
        raise BadInput(f"`{file}` is damaged ({error}); use another backup") from None
    if {name for name in files if not _KEY_FILE.fullmatch(name)} - {LOGINS, NOTIFY} != {TENANT, STORE}:
        raise BadInput(f"`{file}` was not made by `sluicegate backup`; give another file")
    return files


@app.command()
def check(operator: AsOperator = OPERATOR, as_json: JsonOption = False) -> None:
    """Ask whether the key store has all keys that the log names. Exit code 1: some are missing."""
    from sluicegate.streams.keys.client import key_client

    out, found = Output(as_json), settings()
    status = key_client(found, operator_signer(found, operator)).status()
    out.result({"units": status.units, "missing_units": status.missing_units, "missing": status.missing})
    out.table(("agent", "missing month"), status.missing, "the key store has all keys that the log names")
    if status.missing:
        out.next("restore a newer backup; or give a month up: sluicegate erase --agent NAME --month YYYY-MM")
        raise typer.Exit(NEGATIVE)


@app.command("new-store")
def new_store(as_json: JsonOption = False) -> None:
    """Make an empty key store on the host of the key service, if the store and all backups are lost."""
    from sluicegate.streams.keys.store import KeyStore, key_store_path

    out, path = Output(as_json), key_store_path(settings())
    if path.exists():
        raise BadInput(f"there is a key store `{path}`; if it is of no use, move it away first")
    with closing(KeyStore(path, make=True)) as store:
        store.check()
    out.result({"file": str(path)})
    out.say(f"{path} is empty: it opens nothing that is in the log")
    out.next("start the key service; then: sluicegate keys check")


@app.command()
def certificate(
    service: Annotated[Literal["keys", "audit"], Argument(help="Whose certificate.")],
    switch: Annotated[bool, Option("--switch", help="The second step: use the new one.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Renew a certificate in two steps: clients learn the new one, then the service uses it."""
    from sluicegate.streams.keys import tls

    out, found = Output(as_json), settings()
    found.refuse_if_enrolled("renew a certificate")
    (tls.switch_certificate if switch else tls.add_certificate)(found, service)
    out.result({"service": service, "switched": switch})
    out.say(f"hosts that are enrolled from now on accept {'only' if switch else 'also'} the new certificate")
    out.next("enrol the service anew, and restart it" if switch else "enrol its clients anew; then add --switch")
