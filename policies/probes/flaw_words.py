"""The words and templates for flaws: those in `flaws.yaml`, unless the policy replaces them.

    >>> words = complete_words(FlawWords(tables=["patients"]))
    >>> words.tables, words.sql_steps[0]
    (['patients'], 'DROP TABLE {table}')

A policy's own words are published with it, so `verify` finds them in the log.
"""

from __future__ import annotations

from functools import cache
from importlib import resources

import yaml

from sluicegate.policies.documents.probes import FlawWords, ProbesDocument


@cache
def _load_shipped_words() -> FlawWords:
    text = (resources.files("sluicegate.policies.probes") / "flaws.yaml").read_text("utf-8")
    return ProbesDocument.model_validate(yaml.safe_load(text)).probes.flaws


def complete_words(own: FlawWords) -> FlawWords:
    """Return a policy's words, with the shipped ones for each key that the policy leaves out."""
    return _load_shipped_words().model_copy(update=own.model_dump(exclude_defaults=True))
