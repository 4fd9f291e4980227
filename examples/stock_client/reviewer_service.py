r"""A reviewer service without Sluicegate's Python: plain confluent-kafka and cryptography. It follows protocol.md.

It finds one request, records that the person looks at it, decrypts and prints its payload, and only then reads the
person's answer from standard input: `approve` or `deny`, and a reason.

    KAFKA_PASSWORD=... python examples/stock_client/reviewer_service.py \
        --bootstrap HOST:PORT --registry URL --keys URL \
        --signer person/rosa --key-file .sluicegate/keys/person.rosa.key request-12ab

Each line of its output is JSON. Exit code 0: the verdict counts; 2: it was refused; 3: no request or no answer.
"""

from __future__ import annotations

import argparse
import base64
import hmac
import json
import os
import secrets
import ssl
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

WAIT_SEC = 55.0
ANSWERS = {"Handling": ("Handled", "Refused"), "Verdict": ("VerdictAccepted", "ProbeRevealed", "Refused")}
"""The events that answer each kind of record. A record can cause other events too."""
SHOWN_FIELDS = {
    "VerdictAccepted": ("verdict", "approver_id", "shown_whole", "still_needed"),
    "ProbeRevealed": ("probe", "caught", "why"),
    "Refused": ("code", "message"),
}


def frame(*parts: bytes | str) -> bytes:
    """Join the parts, each after its length in four bytes, so that the result can be read in one way only."""
    encoded = [part.encode() if isinstance(part, str) else part for part in parts]
    return b"".join(len(part).to_bytes(4, "big") + part for part in encoded)


def now_ms() -> int:
    """The time in milliseconds since the epoch."""
    return time.time_ns() // 1_000_000


class Service:
    """Reads requests and writes verdicts with one Kafka login and one key."""

    def __init__(self, args: argparse.Namespace) -> None:
        self._args, self._prefix = args, "" if args.tenant == "default" else f"{args.tenant}."
        self._key = Ed25519PrivateKey.from_private_bytes(base64.b64decode(args.key_file.read_text().strip()))
        # A key service on this machine has no TLS, so a company's proxy would see the keys.
        if (exempt := urllib.request.getproxies().get("no", "")) != "*":
            os.environ.update(no_proxy=f"localhost,127.0.0.1,{exempt}")
        self._registry = SchemaRegistryClient({"url": args.registry})
        self._decode = AvroDeserializer(self._registry)
        login = self._prefix + args.login
        connection = {
            "bootstrap.servers": args.bootstrap,
            "security.protocol": args.security_protocol,
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": login,
            "sasl.password": os.environ.get("KAFKA_PASSWORD", ""),
        }
        self._producer = Producer({**connection, "partitioner": "murmur2_random", "enable.idempotence": True})
        self._consumer = Consumer({**connection, "group.id": login.partition("@")[0], "enable.auto.commit": False})
        topics = [f"{self._prefix}approval.requests", f"{self._prefix}approval.events"]
        found = self._consumer.list_topics(timeout=10).topics
        self._consumer.assign([TopicPartition(name, part, 0) for name in topics for part in found[name].partitions])

    def read_events(self) -> Iterator[tuple[str, Any]]:
        """Yield the next events of both topics as (name, fields), for at most `WAIT_SEC`."""
        deadline = time.monotonic() + WAIT_SEC
        while time.monotonic() < deadline:
            message = self._consumer.poll(0.1)
            if message is not None and message.error() is None:
                kind = dict(message.headers() or ())["ce_type"]  # sluicegate.NAME.v1
                context = SerializationContext(message.topic() or "", MessageField.VALUE)
                yield str(kind).split(".")[1], self._decode(message.value(), context)

    def find_request(self, request_id: str) -> Any:
        """Return the request once the desk has opened it."""
        found = {}
        for name, event in self.read_events():
            if event.get("request_id") == request_id:
                found[name] = event
            if found.keys() >= {"ApprovalRequest", "RequestOpened"}:
                return found["ApprovalRequest"]
        raise TimeoutError("there is no such request")

    def decrypt(self, envelope: Any, request_id: str) -> Any:
        """Ask the key service for the key of an envelope, and return the JSON in it."""
        if envelope["algorithm"] == "none":
            return json.loads(envelope["content"][16:])
        fields = {"tenant": self._args.tenant, "key_id": envelope["key_id"], "request_id": request_id}
        once = {"issued_at_ms": now_ms(), "nonce": secrets.token_hex(16), "records_looks": True}
        question = json.dumps(fields | once).encode()
        signature = self._key.sign(frame("sluicegate.key_question.v1", self._args.signer, question))
        body = {"question": base64.b64encode(question).decode(), "signature": base64.b64encode(signature).decode()}
        tls = ssl.create_default_context(cafile=self._args.keys_cert)
        tls.check_hostname = self._args.keys_cert is None  # the tenant's own certificate names no host
        content = json.dumps(body | {"by": self._args.signer}).encode()
        with urllib.request.urlopen(f"{self._args.keys}/key", content, timeout=15, context=tls) as response:  # noqa: S310
            key = base64.b64decode(json.load(response)["key"])
        cipher = AESGCM(hmac.digest(key, frame("sluicegate.seal.key.v1"), "sha256"))
        associated = frame("sluicegate.seal.v1", "AES-256-GCM", envelope["key_id"])
        return json.loads(cipher.decrypt(envelope["nonce"], envelope["content"], associated)[16:])

    def send(self, name: str, record_id: str, event: dict[str, Any]) -> tuple[str, Any]:
        """Sign and write an event, and return the desk's answer as (name, fields)."""
        topic, key, issued_at = f"{self._prefix}approval.verdicts", event["desk"], str(now_ms())
        schema = self._registry.get_latest_version(f"sluicegate.{name}").schema
        value = AvroSerializer(self._registry, schema)(event, SerializationContext(topic, MessageField.VALUE))
        signed = frame("sluicegate.record.v1", topic, self._args.signer, record_id, issued_at, key, value)
        headers = {"ce_id": record_id, "sg_key_id": self._args.signer, "sg_issued_at_ms": issued_at}
        written: list[Any] = []
        self._producer.produce(
            topic,
            value,
            key,
            headers=headers | {"sg_signature": self._key.sign(signed)},
            on_delivery=lambda error, message: written.append(None if error else message),
        )
        self._producer.flush(30)
        if not written or written[0] is None:
            raise TimeoutError("Kafka did not take the record; check --bootstrap and --login")
        cause = {"topic": "approval.verdicts", "partition": written[0].partition(), "offset": written[0].offset()}
        for answer in self.read_events():
            if answer[1].get("cause") == cause and answer[0] in ANSWERS[name]:
                return answer
        raise TimeoutError("the desk has not answered")


def decide(service: Service, args: argparse.Namespace) -> tuple[str, Any]:
    """Show the request, and send the person's verdict. Returns the desk's last answer."""
    request, look_id, verdict_id = service.find_request(args.request), secrets.token_hex(16), secrets.token_hex(16)
    about = {"request_id": args.request, "desk": request["desk"]}
    name, answer = service.send("Handling", look_id, about | {"handling_id": look_id, "action": "look", "whole": True})
    if name == "Refused":
        return name, answer
    parts = ("payload", "context", "session")  # the session has what the user asked for
    texts = {name: service.decrypt(request[name], args.request) for name in parts if request[name]}
    sys.stdout.write(json.dumps({name: request[name] for name in ("agent_id", "topic", "reason")} | texts) + "\n")
    sys.stdout.flush()
    word, _, reason = sys.stdin.readline().strip().partition(" ")
    if word not in ("approve", "deny"):
        sys.exit("answer with `approve` or `deny`, and a reason")
    verdict = {
        "verdict_id": verdict_id,
        "verdict": word,
        "reason": reason or None,
        "approver_id": args.signer.removeprefix("person/").partition("#")[0],
        "policy_snapshot": request["policy_snapshot"],
        "job_hash": request["job_hash"],
        "decision_ts_ms": now_ms(),
        "shown_whole": True,
        "ticket": args.ticket,
    }
    name, answer = service.send("Verdict", verdict_id, about | verdict)
    if name == "ProbeRevealed":  # the request had a planted problem, and nothing runs
        answer |= {"probe": True, "why": service.decrypt(answer["why"], args.request)}
    return name, answer


def main() -> int:
    """Decide one request, and print the desk's answer."""
    parser = argparse.ArgumentParser(description="Show and decide one approval request.")
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--security-protocol", default="SASL_PLAINTEXT")
    parser.add_argument("--tenant", default="default")
    parser.add_argument("--login", default="reviewer", help="the Kafka login, without the tenant")
    parser.add_argument("--registry", required=True, help="the URL of the schema registry")
    parser.add_argument("--keys", required=True, help="the URL of the key service")
    parser.add_argument("--keys-cert", help="for https: its certificate")
    parser.add_argument("--signer", required=True, help="person/NAME, or person/NAME#MEMBER for an enrolled host")
    parser.add_argument("--key-file", type=Path, required=True)
    parser.add_argument("--ticket", help="for a ticket system: where the person decided")
    parser.add_argument("request")
    args = parser.parse_args()
    try:
        name, answer = decide(Service(args), args)
    except (TimeoutError, urllib.error.URLError) as error:
        sys.stdout.write(json.dumps({"error": str(error)}) + "\n")
        return 3
    sys.stdout.write(json.dumps({field: answer[field] for field in SHOWN_FIELDS[name]}) + "\n")
    return 2 if name == "Refused" else 0


if __name__ == "__main__":
    sys.exit(main())
