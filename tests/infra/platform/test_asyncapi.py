"""`sluicegate kafka asyncapi` against the JSON Schema that the AsyncAPI Initiative publishes."""

from __future__ import annotations

import json
from functools import reduce

import pytest
import yaml
from jsonschema import Draft7Validator

from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.streams.contract.topics import TOPICS
from sluicegate.streams.keys.identity import HmacKey, sign_record
from tests.support.cli_runner import Cli
from tests.support.project_sources import ROOT

OFFICIAL = ROOT / "tests/node/node_modules/@asyncapi/specs/schemas/3.0.0-without-$id.json"


def test_the_document_is_valid_and_complete(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has every topic and event, and every reference resolves. The schema also validates Avro and bindings."""
    monkeypatch.setenv("SLUICEGATE_TENANT", "acme")
    document = Cli(capsys)("kafka", "asyncapi", "--json").json()
    assert yaml.safe_load(Cli(capsys)("kafka", "asyncapi").out) == document
    validator = Draft7Validator(json.loads(OFFICIAL.read_text("utf-8")))
    validator.validate(document)
    channels, messages = document["channels"], document["components"]["messages"]
    assert messages.keys() == EVENT_TYPES.keys()
    signed = sign_record(HmacKey("agent/a", b""), "job.intents", "1", 0, b"", b"")
    assert messages["Intent"]["headers"]["properties"].keys() >= dict(signed).keys()
    assert channels["job.grants"]["address"] == "acme.job.grants.{pool}"
    for spec in TOPICS:
        channel = reduce(
            dict.__getitem__, document["operations"][f"send.{spec.name}"]["channel"]["$ref"].split("/")[1:], document
        )
        paths = [message["$ref"].split("/")[1:] for message in channel["messages"].values()]
        assert tuple(reduce(dict.__getitem__, path, document)["name"] for path in paths) == spec.types
    channels["job.intents"]["bindings"]["kafka"]["partitions"] = 0
    messages["Intent"]["payload"]["schema"]["fields"] = "none"
    assert {error.path[0] for error in validator.iter_errors(document)} == {"channels", "components"}
