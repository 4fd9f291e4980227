"""Events of the Merkle tree over the log. The projector writes them, and signs each with the log's key."""

from typing import Annotated

import msgspec

from sluicegate.schemas.records import Event


class LeafRange(msgspec.Struct, kw_only=True):
    """The committed records of one partition from an offset on."""

    topic: Annotated[str, "logical name of the Kafka topic"]
    partition: Annotated[int, "partition of the topic"]
    first_offset: Annotated[int, "offset of the first record"]
    count: Annotated[int, "number of records"]


class TreeExtended(Event, kw_only=True):
    """Records become leaves of the tree. It counts only if it begins where the tree ends."""

    first_leaf: Annotated[int, "number of leaves before these"]
    ranges: Annotated[list[LeafRange], "the records, in the order of their leaves"]
    gaps: Annotated[list[int], "for each record: its offset less the one before, in its range; empty in ClickHouse"]
    hashes: Annotated[bytes, "for each record: the 32 bytes of its leaf hash (RFC 6962); empty in ClickHouse"]


class CheckpointSigned(Event, kw_only=True):
    """The size and root hash of the tree, signed."""

    size: Annotated[int, "number of leaves"]
    note: Annotated[str, "the checkpoint as a signed note (C2SP tlog-checkpoint)"]


class KeysListed(Event, kw_only=True):
    """The public keys that no policy names. So whoever has the log's key needs no other."""

    keys: Annotated[dict[str, str], "key id to Ed25519 public key in base64: operators, monitors and services"]
