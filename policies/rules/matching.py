"""Compare a job's topic and tags with a `match`. This is the part of a match that needs no facts.

Rules, routes to queues and mandatory audits all use it:

    >>> match = StaticMatch(globs=(Glob("job.db.*"),), only_tags=frozenset({"read"}))
    >>> match.matches("job.db.query", frozenset({"read"}))
    True
    >>> match.matches("job.db.query", frozenset({"read", "prod"}))
    False
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Self

import msgspec

from sluicegate.policies.parsing.patterns import Glob

if TYPE_CHECKING:
    from sluicegate.policies.parsing.fields import Match


class StaticMatch(msgspec.Struct, frozen=True):
    """What a match requires of topic and tags. A field that has its default value requires nothing.

    A job needs at least one of ``any_tags``, all of ``all_tags``, and no tag outside ``only_tags``.
    """

    globs: tuple[Glob, ...] = ()
    any_tags: frozenset[str] = frozenset()
    all_tags: frozenset[str] = frozenset()
    only_tags: frozenset[str] | None = None

    @classmethod
    def from_document(cls, match: Match) -> Self:
        """Compile a match as written in a document."""
        return cls(
            globs=tuple(map(Glob, match.topics or ())),
            any_tags=frozenset(match.risk_tags or ()),
            all_tags=frozenset(match.risk_tags_all or ()),
            only_tags=None if match.risk_tags_only is None else frozenset(match.risk_tags_only),
        )

    def matches(self, topic: str, tags: frozenset[str]) -> bool:
        """Return whether topic and tags match."""
        if self.any_tags and self.any_tags.isdisjoint(tags):
            return False
        if not self.all_tags <= tags:
            return False
        if self.only_tags is not None and not tags <= self.only_tags:
            return False
        return self.matches_topic(topic)

    def matches_topic(self, topic: str) -> bool:
        """Return whether the topic matches, whatever the tags."""
        return not self.globs or any(glob.matches(topic) for glob in self.globs)
