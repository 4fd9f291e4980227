"""Write `policies/output/pair_costs.py`: how unusual each pair of characters is in source code and manuals.

Run `python -m tests.bench.pair_costs`, then `ruff format`.

It counts only the `working` set of `BENCH=honest`, so the
other sets still measure texts that the table has not seen. A new table changes what review finds.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable
from itertools import pairwise
from pathlib import Path
from typing import Final

from sluicegate.policies.output.secret_validators import is_random
from tests.bench.honest import sources
from tests.bench.honest.alterations import FILES_PER_PACKAGE

TABLE: Final = Path(__file__).parents[2] / "policies/output/pair_costs.py"
CHARACTERS: Final = range(ord("!"), ord("~") + 1)
COST_BITS_MAX: Final = 13
"""One pair that was never seen must not be enough to make a word look random."""
WORD_BYTES_MAX: Final = 80


def count_pairs(texts: Iterable[str]) -> Counter[tuple[int, int]]:
    """Count the pairs in each distinct word once. Words with a key or a hash in them are left out."""
    words = {word for text in texts for word in text.encode().split() if len(word) <= WORD_BYTES_MAX}
    ordinary = (word for word in words if not any(map(is_random, re.findall(rb"[A-Za-z0-9+/]{16,}", word))))
    return Counter(pair for word in ordinary for pair in pairwise(word))


def format_row(pairs: Counter[tuple[int, int]], first: int) -> str:
    """Return the cost in bits of each character after ``first``, as one hex digit each."""
    counts = [pairs[first, second] + 0.5 for second in CHARACTERS]
    costs = (round(math.log2(sum(counts) / count)) for count in counts)
    return "".join(f"{min(cost, COST_BITS_MAX):x}" for cost in costs)


if __name__ == "__main__":
    counted = count_pairs(text for _, text in sources.read_files("working", FILES_PER_PACKAGE))
    header = TABLE.read_text().partition("{")[0]
    rows = {chr(first): format_row(counted, first) for first in CHARACTERS}
    TABLE.write_text(f"{header}{rows!r}\n")
