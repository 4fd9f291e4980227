"""What is known about programs, files and variables: the tables that come with Sluicegate, and those of a policy.

The gate treats a command as harmless only if a table describes it. Every other program is unknown, so a tool that
nobody has thought about cannot pass as routine work:

    >>> knowledge = Knowledge()
    >>> "git" in knowledge.programs, "shopctl" in knowledge.programs
    (True, False)
    >>> knowledge.matches_variable("secret", "GITHUB_TOKEN")
    True

Only `load_shipped_documents` does I/O. A change of the shipped tables changes decisions, so it needs a new
`DETECTOR_VERSION`.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, cached_property
from importlib import resources
from typing import Any

import yaml

from sluicegate.policies.calls.files import FileRules
from sluicegate.policies.calls.programs import ProgramTable
from sluicegate.policies.documents.calls import ProgramsDocument
from sluicegate.policies.rules.schema_keywords import compile_regex


@cache
def load_shipped_documents() -> tuple[ProgramsDocument, ...]:
    """Return the documents in `policies/programs`. A test checks them with the strict reader, which is slower."""
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    files = sorted((resources.files("sluicegate.policies") / "programs").iterdir(), key=lambda file: file.name)
    return tuple(ProgramsDocument.model_validate(yaml.load(file.read_text("utf-8"), loader)) for file in files)  # noqa: S506


class Knowledge:
    """The tables of a policy (``own``) combined with the shipped tables. The policy's entries take precedence.

    Each part is compiled when it is first needed.
    """

    def __init__(self, own: Sequence[ProgramsDocument] = ()) -> None:
        self._own = own

    @cached_property
    def _documents(self) -> list[ProgramsDocument]:
        return [*self._own, *load_shipped_documents()]

    @cached_property
    def programs(self) -> ProgramTable:
        """The table of programs."""
        return ProgramTable([entry for document in self._documents for entry in document.programs])

    @cached_property
    def own_programs(self) -> ProgramTable:
        """The part of the table that comes from the policy."""
        return ProgramTable([entry for document in self._own for entry in document.programs])

    @cached_property
    def files(self) -> FileRules:
        """The patterns of paths."""
        return FileRules([document.files for document in self._documents], [document.files for document in self._own])

    @cached_property
    def risky_words(self) -> frozenset[str]:
        """The words that suggest a lasting change."""
        return frozenset(word for document in self._documents for word in document.risky_words)

    @cached_property
    def _variables(self) -> dict[str, Any]:
        def join(field: str) -> str:
            patterns = (pattern for document in self._documents for pattern in getattr(document.variables, field))
            return "|".join(f"(?:{pattern})" for pattern in patterns)

        return {field: compile_regex(join(field)) for field in ("secret", "reserved", "harmless")}

    def matches_variable(self, field: str, text: str) -> bool:
        """Return whether a text matches one of the patterns under `variables` in the tables.

        ``field`` is `secret` or `reserved` for the name of a variable, or `harmless` for a whole `NAME=value`.
        """
        pattern = self._variables[field]
        if pattern is None:
            # The patterns are too large to compile. Fail closed: every name is secret and reserved, and nothing is
            # harmless.
            return field != "harmless"
        return pattern.fullmatch(text.encode()) is not None
