"""An index that finds the few rules that can match a topic and its tags.

Agents can invent topics, and a new topic must not cost a pass over ten thousand rules. Each rule is therefore indexed
by something that it requires: a whole topic, the start or the end of a pattern, or a tag.

    >>> index = RuleIndex()
    >>> index.add(0, ["job.db.*"], any_tags=(), all_tags=())
    >>> index.add(1, ["job.mail.send"], any_tags=(), all_tags=())
    >>> index.add(2, ["*"], any_tags=["prod"], all_tags=())
    >>> index.find_candidates("job.db.drop", ["prod"])
    [0, 2]

The rules that are found are only candidates. The caller must still compare each of them with the job.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Final

_STAR: Final = "*"


class RuleIndex:
    """Maps topics and tags to rule indexes. Call `add` for every rule, then `find_candidates`."""

    def __init__(self) -> None:
        self._by_topic: dict[str, list[int]] = defaultdict(list)
        self._by_prefix: dict[str, list[int]] = defaultdict(list)
        self._by_suffix: dict[str, list[int]] = defaultdict(list)
        self._by_tag: dict[str, list[int]] = defaultdict(list)
        self._always: list[int] = []
        self._prefix_lengths: tuple[int, ...] = ()
        self._suffix_lengths: tuple[int, ...] = ()

    def add(self, index: int, topics: Iterable[str], any_tags: Collection[str], all_tags: Collection[str]) -> None:
        """Index a rule by its topics, else by the tags it may need; a rule with neither is always a candidate."""
        patterns = list(topics)
        if patterns and not any(pattern.strip(_STAR) == "" for pattern in patterns):
            for pattern in patterns:
                self._add_pattern(index, pattern)
        elif any_tags:
            for tag in any_tags:
                self._by_tag[tag].append(index)
        elif all_tags:
            self._by_tag[min(all_tags)].append(index)
        else:
            self._always.append(index)

    def _add_pattern(self, index: int, pattern: str) -> None:
        if _STAR not in pattern:
            self._by_topic[pattern].append(index)
            return
        prefix, suffix = pattern.partition(_STAR)[0], pattern.rpartition(_STAR)[2]
        if len(prefix) >= len(suffix):
            self._by_prefix[prefix].append(index)
            self._prefix_lengths = tuple(sorted({*self._prefix_lengths, len(prefix)}))
        else:
            self._by_suffix[suffix].append(index)
            self._suffix_lengths = tuple(sorted({*self._suffix_lengths, len(suffix)}))

    def find_candidates(self, topic: str, tags: Iterable[str]) -> list[int]:
        """Return the numbers of all rules that may match, in order. All other rules cannot match."""
        return sorted({index for bucket in self._iter_buckets(topic, tags) for index in bucket})

    def _iter_buckets(self, topic: str, tags: Iterable[str]) -> Iterator[list[int]]:
        yield self._always
        yield self._by_topic.get(topic, [])
        for length in self._prefix_lengths:
            if length <= len(topic):
                yield self._by_prefix.get(topic[:length], [])
        for length in self._suffix_lengths:
            if length <= len(topic):
                yield self._by_suffix.get(topic[len(topic) - length :], [])
        for tag in tags:
            yield self._by_tag.get(tag, [])
