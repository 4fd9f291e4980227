"""The commands `backup`, `restore` and `keys ...`, which manage the secrets that cannot be rebuilt from the log.

A backup is a ZIP file with these entries:

    tenant         the tenant's name
    keystore.db    the key store, without which encrypted payloads cannot be read
    keys/*         the key files of the run folder
    logins.json    Kafka's passwords
    notify.yaml    the settings for notifications, if there are any
    partitions     the number of partitions of the tenant's topics
    settings.json  the settings that differ from their defaults, which `restore` compares with the current ones

It also has the files in `_REMEMBERED_FILE`. The rest of the run folder is the log, is derived from the log, or must not
come back: old sessions of the web UI would undo later logouts, and unpublished tokens would undo later revocations.

See docs/operations/keys.md. The renewal of keys is implemented in `sluicegate/admin/renewal.py`.
"""

from __future__ import annotations

import io
import json
import re
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import typer
from typer import Argument, Option

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.log_format import (
    FORMAT_FILE,
    check_file_format,
)
from sluicegate.streams.keys.folder import (
    get_keys_dir,
    load_operator_signer,
    load_service_signer,
    read_private,
    write_key,
    write_private,
)
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

app = typer.Typer(no_args_is_help=True, help="Print the log's public key, renew keys, and manage the key store.")

BACKUP_BYTES_MAX: Final = 1_000_000_000
BACKUP_SEC_MAX: Final = 120.0
STORE_FILE: Final = "keystore.db"
LOGINS_FILE: Final = "logins.json"
NOTIFY_FILE: Final = "notify.yaml"
TENANT_FILE: Final = "tenant"
PARTITIONS_FILE: Final = "partitions"
SETTINGS_FILE: Final = "settings.json"
_REMEMBERED_FILE: Final = re.compile(r"policy-folder\.json|(web|api-[^/]+)-endpoint|(keys|audit)(-local)?-port")
"""Where the policy folder is, and the ports to which hooks, browsers and other hosts keep sending their tokens."""
_KEY_FILE: Final = re.compile(r"keys/[^./][^/]*")


def backup(file: Annotated[Path, Argument(help="The ZIP file to create.")], as_json: JsonOption = False) -> None:
    """Back up the keys, the Kafka logins, the settings and the servers' ports. Sluicegate can keep running.

    The backup does not contain the log, so back up Kafka and the archive too. Keep the file secret, because anyone who
    has it can act as any agent, person or operator.

    Example:
        sluicegate backup keys-2026-11-01.zip
    """
    import zipfile

    from sluicegate.streams.keys.client import create_key_client
    from sluicegate.streams.keys.request import StoreCopy

    out, settings = Output(as_json), load_settings()
    client = create_key_client(settings, load_service_signer(settings, AUDITOR_LOGIN), BACKUP_SEC_MAX)
    files = {
        TENANT_FILE: settings.tenant.encode(),
        PARTITIONS_FILE: f"{settings.partitions}\n".encode(),
        SETTINGS_FILE: json.dumps(_dump_settings(settings), indent=2).encode(),
        STORE_FILE: client.request(StoreCopy, BACKUP_BYTES_MAX, verb="backup").content,
    }
    buffer = io.BytesIO()
    try:
        names = [
            LOGINS_FILE,
            NOTIFY_FILE,
            *(path.name for path in sorted(settings.run_dir.iterdir()) if _REMEMBERED_FILE.fullmatch(path.name)),
            *(f"keys/{path.name}" for path in sorted(get_keys_dir(settings).glob("[!.]*"))),
        ]
        files |= {
            name: _get_restore_path(settings, name).read_bytes()
            for name in names
            if _get_restore_path(settings, name).is_file()
        }
        with zipfile.ZipFile(buffer, "w") as archive:
            for name, content in files.items():
                archive.writestr(name, content)
        is_new = write_private(file, buffer.getvalue(), replace=False)
    except OSError as error:
        raise BadInput(f"no backup was made: `{error.filename or file}` cannot be used ({error.strerror})") from None
    if not is_new:
        raise BadInput(f"`{file}` exists; give a new name, so that no backup is lost")
    out.print_json({"file": str(file), "files": sorted(files)})
    out.say(f"{file} holds the key store and the secrets of tenant {settings.tenant}; keep it safe, on another machine")
    out.say(f"the backup does not contain the log: back up Kafka's data and {settings.archive_path}, too")


def restore(
    file: Annotated[Path, Argument(help="A file written by `sluicegate backup`.")],
    key_store_only: Annotated[
        bool, Option("--key-store-only", help="Restore only the key store. Use this on the host of the key service.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Restore a backup into the run folder, without overwriting any file.

    Erased data stays erased: when the key service starts, it repeats every erasure that the log records.
    """
    out, settings = Output(as_json), load_settings()
    files = _read_backup(file)
    tenant = files.pop(TENANT_FILE).decode(errors="replace")
    if tenant != settings.tenant:
        raise BadInput(f"`{file}` is a backup of tenant `{escape_line(tenant)}`; set `tenant`, or give another file")
    former_settings = json.loads(files.pop(SETTINGS_FILE, b"{}"))
    # A port or a policy folder that was chosen here since the backup is no conflict, and stays.
    files = {
        name: content
        for name, content in files.items()
        if not (_REMEMBERED_FILE.fullmatch(name) and (settings.run_dir / name).exists())
    }
    contents = {
        _get_restore_path(settings, name): content
        for name, content in files.items()
        if name == STORE_FILE or not key_store_only
    }
    try:
        conflicts = [path for path, content in contents.items() if path.exists() and path.read_bytes() != content]
        conflicts += settings.run_dir.glob(f"{STORE_FILE}-journal")  # SQLite would apply it to the restored file
        if conflicts:
            raise BadInput(
                f"nothing was restored: `{conflicts[0]}` already exists; stop all processes, and move it elsewhere"
            )
        # The stamp comes first, because the keys of an interrupted restore would otherwise look like older ones.
        for path in sorted(contents, key=lambda path: path.name != FORMAT_FILE):
            write_key(settings, path, contents[path])
    except OSError as error:
        raise BadInput(f"cannot restore into `{settings.run_dir}` ({error.strerror}); fix that and try again") from None
    out.print_json({"files": sorted(map(str, contents))})
    out.say(f"restored {'the key store' if key_store_only else 'key store and secrets'} into {settings.run_dir}")
    current_settings = _dump_settings(settings)
    changed = [name for name, value in former_settings.items() if current_settings.get(name) != value]
    if changed and not key_store_only:
        out.note(
            f"warning: these settings have changed since the backup: {escape_line(', '.join(changed), 2000)}; "
            f"`{SETTINGS_FILE}` in the backup has their former values"
        )
    if not key_store_only and settings.archive_every_sec and not settings.archive_path.exists():
        out.note(f"`{settings.archive_path}` is missing; restore the archive before the projector starts")
    out.suggest("start the key service; then: sluicegate keys check")


def _dump_settings(settings: Settings) -> dict[str, Any]:
    return settings.model_dump(mode="json", exclude_defaults=True, exclude={"run_dir", "partitions"})


def _get_restore_path(settings: Settings, name: str) -> Path:
    """Where a file of a backup belongs."""
    from sluicegate.streams.settings import get_partitions_path

    places = {
        LOGINS_FILE: settings.logins_path,
        NOTIFY_FILE: settings.notify_file,
        PARTITIONS_FILE: get_partitions_path(settings.run_dir, settings.tenant),
    }
    return places.get(name) or settings.run_dir / name


def _read_backup(file: Path) -> dict[str, bytes]:
    """The files of a backup, with their checksums checked. Raises BadInput."""
    import zipfile

    try:
        with zipfile.ZipFile(io.BytesIO(read_private(file, "give a file of `sluicegate backup`"))) as archive:
            files = {name: archive.read(name) for name in archive.namelist()}
    except (zipfile.BadZipFile, EOFError, RuntimeError, ValueError) as error:
        raise BadInput(f"`{file}` is damaged ({error}); use another backup") from None
    # The names become paths in the run folder, so any name that `backup` does not write is refused.
    other_names = {name for name in files if not _KEY_FILE.fullmatch(name) and not _REMEMBERED_FILE.fullmatch(name)}
    if other_names - {LOGINS_FILE, NOTIFY_FILE, PARTITIONS_FILE, SETTINGS_FILE} != {TENANT_FILE, STORE_FILE}:
        raise BadInput(f"`{file}` was not made by `sluicegate backup`; give another file")
    check_file_format(files.get(f"keys/{FORMAT_FILE}"), f"the backup `{file}`")
    return files


@app.command()
def public(as_json: JsonOption = False) -> None:
    """Print the public key of the log. With it, anybody can check a proof, a checkpoint or a copy of the log."""
    from sluicegate.streams.keys.folder import PENDING_RENEWAL, has_secret

    out, settings = Output(as_json), load_settings()
    if has_secret(settings, PENDING_RENEWAL):
        raise BadInput("a renewal of the keys was interrupted; finish it with `sluicegate keys renew --yes`")
    key = _format_log_key(settings)
    out.print_json({"key": key})
    out.say(key)


def _format_log_key(settings: Settings) -> str:
    from sluicegate.streams.keys.folder import load_public_keys
    from sluicegate.streams.log.notes import list_log_keys

    return str(list_log_keys(settings.tenant, load_public_keys(settings))[-1])


@app.command()
def renew(
    yes: Annotated[
        bool, Option("--yes", help="Renew the keys. Without this option, the command only says what would happen.")
    ] = False,
    overrule: Annotated[
        bool,
        Option(
            "--overrule",
            help="Override a renewal that somebody made with stolen keys. Whatever was signed since that renewal no "
            "longer counts.",
        ),
    ] = False,
    reason: ReasonOption = "",
    as_json: JsonOption = False,
) -> None:
    """Replace the master keys, the certificates, the Kafka passwords, and the keys of operators, services and the log.

    Stop all processes first. The old keys can no longer sign, but still verify earlier records. Afterwards, enrol every
    host again, give each agent with a derived key its new key and password, and give auditors the new public key.
    """
    from sluicegate.admin.renewal import list_kept_keys, plan_renewal
    from sluicegate.cli.operate.up import prepare_for_command
    from sluicegate.infra.plan.check import is_self_managed

    out, settings = Output(as_json), load_settings()
    if not yes:
        raise BadInput(
            "renewing the keys revokes every enrolment, and changes the keys and passwords of agents and workers; "
            "stop all processes, then add --yes"
        )
    plan_renewal(settings, reason or None, overrule=overrule)
    prepared = prepare_for_command(out, settings, "", OPERATOR, "active")
    if prepared.broker is not None:
        prepared.broker.stop()
    key, kept = _format_log_key(settings), list_kept_keys(settings)
    out.print_json({"key": key, "passwords_renewed": is_self_managed(settings), "kept": kept})
    out.say(f"the keys are renewed; the log's public key is now\n{key}")
    if not is_self_managed(settings):
        out.note("Kafka's passwords are unchanged; ask Kafka's administrators to change them")
    if kept:
        out.note(f"these keys are unchanged, because the policy names them: {escape_line(', '.join(kept))}")
    out.suggest("sluicegate backup FILE; enrol your hosts again; if keys were stolen, follow docs/operations/keys.md")


@app.command()
def check(operator: AsOperator = OPERATOR, as_json: JsonOption = False) -> None:
    """Check that the key store has every key that the log refers to.

    The exit code is 1 if keys are missing.
    """
    from sluicegate.streams.keys.client import create_key_client

    out, settings = Output(as_json), load_settings()
    status = create_key_client(settings, load_operator_signer(settings, operator)).status()
    out.print_json({"units": status.units, "missing_units": status.missing_units, "missing": status.missing})
    out.print_table(("agent", "missing month"), status.missing, "the key store has all keys that the log names")
    if status.missing:
        out.suggest(
            "restore a newer backup, or accept the loss of that month's data: sluicegate erase --agent NAME --month "
            "YYYY-MM"
        )
        raise typer.Exit(NEGATIVE)


@app.command("new-store")
def new_store(as_json: JsonOption = False) -> None:
    """Create an empty key store, if the key store and all its backups are lost.

    Run this command on the host of the key service. The new store cannot decrypt anything that is already in the log.
    """
    from sluicegate.streams.keys.store import KeyStore, get_key_store_path

    out, path = Output(as_json), get_key_store_path(load_settings())
    if path.exists():
        raise BadInput(f"the key store `{path}` already exists; to replace it, move it elsewhere first")
    with closing(KeyStore(path, make=True)) as store:
        store.check()
    out.print_json({"file": str(path)})
    out.say(f"{path} is an empty key store, so it cannot decrypt anything that is already in the log")
    out.suggest("start the key service; then: sluicegate keys check")


@app.command()
def certificate(
    service: Annotated[Literal["keys", "audit"], Argument(help="The service whose certificate is renewed.")],
    switch: Annotated[bool, Option("--switch", help="Make the service use the new certificate.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Renew the TLS certificate of the key service or of the audit endpoint.

    First run the command without --switch, and enrol the service's clients again so that they trust the new
    certificate. Then run it with --switch, enrol the service again, and restart the service.
    """
    from sluicegate.streams.keys import tls

    out, settings = Output(as_json), load_settings()
    settings.refuse_if_enrolled("renew a certificate")
    if switch:
        tls.switch_certificate(settings, service)
    else:
        tls.add_certificate(settings, service)
    out.print_json({"service": service, "switched": switch})
    out.say(f"hosts that are enrolled from now on accept {'only' if switch else 'also'} the new certificate")
    out.suggest("enrol the service again, and restart it" if switch else "enrol its clients again; then add --switch")
