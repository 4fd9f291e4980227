"""Compute which partition a key belongs to.

Every writer must choose the same partition for a key, because Kafka keeps records in order only within a partition. The
hash is murmur2, exactly as in Java's Kafka client and in librdkafka's `murmur2_random`.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Final

_SEED: Final = 0x9747B28C
_MULTIPLIER: Final = 0x5BD1E995
_MASK: Final = 0xFFFFFFFF


def murmur2(key: bytes) -> int:
    """Compute the unsigned 32-bit hash that Kafka's default partitioner uses for a key."""
    length = len(key)
    aligned_length = length & ~3
    digest = _SEED ^ length
    for (word,) in struct.iter_unpack("<I", key[:aligned_length]):
        mixed = (word * _MULTIPLIER) & _MASK
        mixed = ((mixed ^ (mixed >> 24)) * _MULTIPLIER) & _MASK
        digest = ((digest * _MULTIPLIER) & _MASK) ^ mixed
    if length != aligned_length:
        digest ^= int.from_bytes(key[aligned_length:], "little")
        digest = (digest * _MULTIPLIER) & _MASK
    digest = ((digest ^ (digest >> 13)) * _MULTIPLIER) & _MASK
    return digest ^ (digest >> 15)


@lru_cache(maxsize=65_536)
def choose_partition(key: bytes, partitions: int) -> int:
    """Return the partition of a key in a topic with this many partitions."""
    return (murmur2(key) & 0x7FFFFFFF) % partitions
