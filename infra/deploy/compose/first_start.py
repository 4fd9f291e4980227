"""Fill the volumes of compose.yaml, so that the deployment starts without manual setup.

    python first_start.py secrets    # before the three servers start: passwords, certificates, configuration
    python first_start.py enrol      # afterwards: prepare the tenant, and write an enrolment file for each role

Both steps can run again. They keep the secrets and enrolment files of an earlier start.
"""

from __future__ import annotations

import datetime
import ipaddress
import os
import secrets
import sys
from pathlib import Path
from typing import Final
from urllib.parse import quote

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from sluicegate import Settings
from sluicegate.cli.main import run
from sluicegate.files.atomic import write_atomically
from sluicegate.infra.properties import render_controller_properties, render_format_arguments, render_server_properties
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.logins import ADMIN, BROKER, CONTROLLER, generate_password, save_logins

DATA, HOSTS, ARCHIVE = Path("/data"), Path("/hosts"), Path("/archive")
KAFKA, PLAN, POSTGRES = HOSTS / "kafka", HOSTS / "clickhouse-plan", HOSTS / "postgres"
SECOND_KEYS = HOSTS / "keys-2"
USER_ID, KAFKA_USER_ID, POSTGRES_USER_ID = 10001, 1000, 999
CERTIFICATE_DAYS: Final = 825
SETTINGS: Final = {
    "bootstrap": "kafka:9092",
    "partitions": 3,  # all containers run on one machine
    "keys_url": "https://keys:7443",
    "audit_url": "https://projector:7444",
    "web_url": "https://localhost:8443",
}


def roles() -> list[Path]:
    """Return the volumes of all roles. Each volume is a folder that is named after its role, or is `keys-2`."""
    return sorted(set(HOSTS.iterdir()) - {KAFKA, PLAN, POSTGRES})


def make_secrets() -> None:
    """Write passwords, certificates and the configuration of the servers."""
    make_first_secrets()
    add_postgres()


def make_first_secrets() -> None:
    """Write what Kafka, ClickHouse, the web UI and the agent API need."""
    done = DATA / ".secrets-made"
    if done.exists():
        return
    if (KAFKA / "data").exists():
        sys.exit("Kafka has data, but the volume `admin` has no keys for it; restore that volume")
    passwords = {user: generate_password() for user in (ADMIN, BROKER, CONTROLLER)}
    dsn = f"http://sluicegate:{generate_password()}@clickhouse:8123"
    properties = render_server_properties(
        host="kafka", client_port=9092, controller_port=9093, data_dir="/kafka/data", passwords=passwords
    )
    files = {
        DATA / "sluicegate.yaml": yaml.safe_dump({**SETTINGS, "clickhouse_dsn": dsn}),
        KAFKA / "server.properties": properties,
        KAFKA / "controller.properties": render_controller_properties(properties),
        KAFKA / "format.txt": render_format_arguments(
            cluster_id=secrets.token_hex(11), properties_path="/kafka/server.properties", passwords=passwords
        ),
    }
    for path, text in files.items():
        write_private(path, text.encode())
    save_logins(Settings().logins_path, {ADMIN: passwords[ADMIN]})
    (PLAN / "plan.sql").write_text("".join([f"{each};\n" for each in plan_server(Settings(), secrets.token_hex(16))]))
    for role in ("web", "api"):
        make_certificate(role)
    for volume in (DATA, ARCHIVE, KAFKA, *roles()):
        give_to(KAFKA_USER_ID if volume == KAFKA else USER_ID, volume, *volume.rglob("*"))
    mark_done(done)


def add_postgres() -> None:
    """Write PostgreSQL's password, and give it to the key services.

    The volumes may be from a version without PostgreSQL. The key service then moves its file into the database.
    """
    done = DATA / ".postgres-added"
    if done.exists():
        return
    password = generate_password()
    write_private(POSTGRES / "password", password.encode())
    write_private(POSTGRES / "hba.conf", b"host postgres keys all scram-sha-256\n")
    dsn = f"postgresql://keys:{quote(password, safe='')}@postgres/postgres?sslmode=disable"
    for file in (DATA / "sluicegate.yaml", HOSTS / "keys" / "enrolment.yaml"):
        if file.exists():
            write_private(file, yaml.safe_dump(yaml.safe_load(file.read_text()) | {"keys_dsn": dsn}).encode())
            give_to(USER_ID, file)
    give_to(POSTGRES_USER_ID, POSTGRES, *POSTGRES.iterdir())
    give_to(USER_ID, SECOND_KEYS)
    mark_done(done)


def mark_done(file: Path) -> None:
    """Record that a step is complete, after its files and their owners are on disk."""
    os.sync()
    write_atomically(file, b"", mode=None)


def give_to(owner: int, *paths: Path) -> None:
    """Make a user, and the group with the same number, the owner of these files and folders."""
    for path in paths:
        os.lchown(path, owner, owner)


def make_certificate(role: str) -> None:
    """Write a key and a self-signed certificate for localhost and for the service's name into the role's volume."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name, until = x509.Name.from_rfc4514_string(f"CN=sluicegate {role}"), now + datetime.timedelta(CERTIFICATE_DAYS)
    hosts = [x509.DNSName("localhost"), x509.DNSName(role), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now, until)
        .add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    write_private(HOSTS / role / "tls.key", key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    write_private(HOSTS / role / "tls.crt", certificate.public_bytes(Encoding.PEM))


def enrol() -> None:
    """Prepare the tenant, and give each role its file. A later start leaves the active policy alone."""
    new = [volume for volume in roles() if not (volume / "enrolment.yaml").exists()]
    commands = [["init", "--policies", "/policies"] if new == roles() else ["init", "--prefer", "active"]]
    for volume in new:
        role, _, number = volume.name.partition("-")
        commands.append(["enrol", role, f"{role}-{number or 1}", "--out", str(volume / "enrolment.yaml")])
    for command in commands:
        if code := run(command):
            sys.exit(code)


if __name__ == "__main__":
    {"secrets": make_secrets, "enrol": enrol}[sys.argv[1]]()
