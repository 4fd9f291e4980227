"""A fuzzer for cost: inputs that repeat a few pieces of syntax, and the CPU time that a shared step spends on them."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from sluicegate.policies.parsing.work import Budget, OverBudget
from sluicegate.processors.base.context import ProcessorStep
from sluicegate.processors.base.control import Control
from sluicegate.schemas.errors import Unread
from sluicegate.schemas.events import DeadLetter
from tests.support.worlds.world import World, policy_files

ACTIONS: Final = """
actions:
  - { topics: [job.shell], effects: { text: shell }, workspace: /srv/shop }
  - { topics: [job.sql], effects: { text: { kind: sql, dialect: postgres } } }
  - { topics: [job.paths], effects: { text: delete_path }, workspace: /srv/shop }
  - { topics: [job.urls], effects: { text: fetch_url } }
  - { topics: [job.mail], targets: { text: links_and_emails }, title: "Mail {text}" }
  - { topics: [job.phrases, job.json], phrases: true }
  - { topics: [job.output, job.output_json], audience: agent }
"""
RULES: Final = """
rules:
  - { id: again, match: { topics: ["*"], retry_count_above: 5 }, decision: deny }
  - { id: outputs, match: { topics: [job.output, job.output_json] }, decision: allow }
  - { id: others, match: { topics: ["*"] }, decision: require_approval }
"""
FILES: Final = {name: policy_files()[name] for name in ("agents.yaml", "reviewers.yaml")} | {
    "actions.yaml": ACTIONS,
    "rules.yaml": RULES,
    "bundle.yaml": "permits: { ask_once: true }",
}
RANDOM_WORD: Final = "\ue000"
"""Stands for other random characters in each repetition, which no cache can help with."""
_COMMON: Final = (*" \n\t\\\"'`=:,;.-_/|&$()[]{}<>*#@%+a1", " ", "\n", RANDOM_WORD, RANDOM_WORD, "é", "\u200b")
_TEXT: Final = (
    "password¦password=¦token: ¦secret¦api_key¦sk-a¦ghp_¦AKIA¦eyJ¦Bearer ¦%2541¦%41¦\\u0041¦\\n¦&amp;¦QUFB¦4111 ¦1.¦"
    'a@b.co¦http://¦www.¦xn--¦| a ¦name: ¦value: ¦{"a":¦<a b="¦-----BEGIN PRIVATE KEY-----¦[REDACTED]¦mysql -p¦'
    "--token ¦+49 ¦DE89 ¦00 ¦\x1b[0m¦│¦refund ¦user¦  ¦../¦**/"
)
_SHELL: Final = (
    "ls ¦rm -r ¦cd a;¦case a in ¦)$¦$(¦${¦$((¦<<a\n¦a=¦$a¦{a,b}¦if ¦[[ ¦sed 's/¦awk '¦git ¦curl ¦xargs ¦find . ¦../¦"
    "echo ¦> a¦python a;¦grep -r ¦**/¦psql -c 'select 1';¦for i in 1 2; do ¦done;¦bash -c '"
)
_SQL: Final = "select ¦ from a¦ join a¦ union ¦ or 1¦case when ¦cast(¦array[¦::int¦/*¦--¦$$¦with a as (¦interval ¦not "
_JSON: Final = '[]¦{}¦0¦1.5e300¦41111111¦"a"¦[[[[1]]]]¦{"a":{"b":1}}¦{"password":"a"}¦{"name":"a","value":"b"}¦["a"]'
_PIECES: Final = {"shell": _SHELL, "sql": _SQL, "json": _JSON, "output_json": _JSON}
KINDS: Final = (*["output"] * 8, *["shell"] * 3, "sql", "paths", "urls", "mail", "phrases", "json", "output_json")


class CostlyInput(NamedTuple):
    """``start``, followed by ``pieces`` again and again until the JSON has about ``size_bytes``."""

    kind: str
    start: str
    pieces: tuple[str, ...]
    size_bytes: int

    def build(self) -> bytes:
        if self.kind.endswith("json"):
            unit = ",".join(self.pieces) + ","
            return f"[{unit * (self.size_bytes // len(unit))}0]".encode()
        dice, unit = random.Random(0), "".join(self.pieces)
        count = self.size_bytes // len(json.dumps(unit.replace(RANDOM_WORD, "a" * 12))[1:-1])
        words = (
            "".join(dice.choices("abcdxyzQRSTUV0123789#!", k=12)) if RANDOM_WORD in unit else "" for _ in range(count)
        )
        text = self.start + "".join(unit.replace(RANDOM_WORD, word) for word in words)
        parts = [text[start : start + 2_500] for start in range(0, len(text), 2_500)]
        return json.dumps({"text": parts if self.kind in ("paths", "urls") else text}).encode()


def generate_inputs(seed: int) -> Iterator[CostlyInput]:
    """Yield inputs of all sizes up to the limits. The most expensive ones are those that just fit into the budget."""
    dice = random.Random(seed)
    while True:
        kind = dice.choice(KINDS)
        own = _PIECES.get(kind, _TEXT).split("¦")
        pieces = own if kind.endswith("json") else [*own, *_COMMON]
        sizes = (4_000, 12_000, 29_000) if kind in ("shell", "sql") else (20_000, 60_000, 120_000, 250_000)
        size_bytes = dice.choice((*sizes, 700_000) if kind.startswith("output") else sizes)
        yield CostlyInput(kind, dice.choice(own), tuple(dice.choices(pieces, k=dice.randint(1, 4))), size_bytes)


def _read_or_abandon(_control: Control, inline: Callable[[], Any], _describe: object) -> Any:
    try:
        with Budget():
            return inline()
    except OverBudget:
        raise Unread("a reader process would do the rest") from None


def measure_step_sec(costly: CostlyInput) -> float:
    """Return the most CPU time that a step spends on one record of this job. Fails if a step does."""
    world, run_step, times = World(FILES), ProcessorStep.__call__, []

    def run_timed(*args: Any) -> Any:
        began = time.thread_time()
        outputs = run_step(*args)
        times.append(time.thread_time() - began)
        return outputs

    with patch.object(Control, "reader", _read_or_abandon), patch.object(ProcessorStep, "__call__", run_timed):
        is_output = costly.kind.startswith("output")
        world.submit("j1", f"job.{costly.kind}", b"{}" if is_output else costly.build(), correlation_id="chat")
        if is_output:
            world.start(grant := world.grants("j1")[0])
            world.finish(grant, costly.build())
    assert not [letter.message for letter in world.events("dead.letters", DeadLetter)], costly
    return max(times)
