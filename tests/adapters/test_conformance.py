"""All adapters: the same scripted run with and without the gate. What the tool gets and the model reads is equal.

Each adapter has a driver, `tests/support/adapters/conformance_NAME.py`, with its real framework or program.
The coding agents that have command hooks share `conformance_coding_agents.py`.
"""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from sluicegate.coding_agents.copilot.events import ERROR_WARNING
from sluicegate.coding_agents.registry import COMMAND_HOOK_AGENTS
from tests.support.adapters import conformance_coding_agents
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content, make_pdf, make_png
from tests.support.effort import pick_cases
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant

pytestmark = pytest.mark.kafka

ADAPTERS: Final = ("function", "langchain", "openai", "pydantic", "mcp", "claude_code", "typescript")
each_adapter = pytest.mark.parametrize(
    "adapter", [*ADAPTERS, *(pytest.param(name, marks=pytest.mark.campaign) for name in COMMAND_HOOK_AGENTS)]
)
# Large values take seconds to review. The adapters of the Python frameworks send them with the client of `function`.
each_client = pytest.mark.parametrize(
    "adapter", pick_cases([*ADAPTERS, *COMMAND_HOOK_AGENTS], "function", "mcp", "claude_code", "typescript")
)
# These limits of the programs are listed under "Limits" on their pages in `docs/integrations`.
SHOWS_RAW_ERRORS: Final = {
    "codex": "Codex runs no hook after an MCP tool has returned an error",
    "copilot": "no answer of a hook can replace an error in Copilot CLI, or end the turn before the model reads it",
}
LOSES_PICTURES: Final = {
    **dict.fromkeys(("codex", "gemini", "copilot"), "a hook can replace an output only with a text"),
    "opencode": "the plugin keeps only the texts of a redacted output",
}
AWKWARD: Final[tuple[Any, ...]] = (
    {"year": -1, "name": 1, "10": {"b": [], "a": {}}},
    "cut inside \ud83d",
    {"rating": 1.0, "count": 2**53 - 1, "tiny": 5e-324, "none": None, "": False},
    '{"b": 1,   "a": "text that is JSON"}',
    "",
    None,
    [],
    "\x00\x1b[2J\u202e\u2028 \U0010f83d [NaN] \\ud83d\r\n",
)


def generate_values(count: int) -> list[Any]:
    """JSON values, the same in each run."""
    leaves = st.none() | st.booleans() | st.integers(-(10**6), 10**6) | st.floats(-1e6, 1e6) | st.text()
    documents = st.recursive(leaves, lambda parts: st.lists(parts) | st.dictionaries(st.text(), parts), max_leaves=12)
    values: list[Any] = []

    @settings(max_examples=count, derandomize=True, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(documents)
    def collect(value: Any) -> None:
        values.append(value)

    collect()
    return values


def run_one(adapter: str, calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    """What is seen in one run, which gets a new folder."""
    folder.mkdir()
    if adapter in COMMAND_HOOK_AGENTS:
        results = conformance_coding_agents.run(adapter, calls, gate, folder)
    else:
        results = import_module(f"tests.support.adapters.conformance_{adapter}").run(calls, gate, folder)
    assert len(results) == len(calls)
    return results


def run_both(
    adapter: str, calls: list[Call], api_tenant: ApiTenant, group: str, folder: Path
) -> tuple[list[CallResult], list[CallResult]]:
    """What is seen without the gate, and with it."""
    gate = Gate(api_tenant.url, api_tenant.token, group)
    # The other drivers may run in this process, so only the coding agents can run side by side.
    if adapter not in COMMAND_HOOK_AGENTS:
        return run_one(adapter, calls, None, folder / "alone"), run_one(adapter, calls, gate, folder / "gated")
    with ThreadPoolExecutor(1) as pool:
        alone = pool.submit(run_one, adapter, calls, None, folder / "alone")
        gated = run_one(adapter, calls, gate, folder / "gated")
        return alone.result(), gated


def assert_equal(alone: list[CallResult], gated: list[CallResult]) -> None:
    """Compare the results, truncated so that a failure does not print a diff of megabytes."""
    pairs = enumerate(zip(alone, gated, strict=True))
    assert [
        (number, ascii(call_result)[:600], ascii(other)[:600])
        for number, (call_result, other) in pairs
        if call_result != other
    ] == []


@each_adapter
def test_allowed_values_and_errors_arrive_as_without_the_gate(
    adapter: str, api_tenant: ApiTenant, tmp_path: Path
) -> None:
    """Generated values, awkward ones, NaN, and an error that the model reads."""
    calls = [Call(value, value) for value in (*generate_values(12), *AWKWARD)]
    calls += [Call(1, {"rating": float("nan"), "id": 1}), Call(2, "no such order", fails=True)]
    alone, gated = run_both(adapter, calls, api_tenant, "plain", tmp_path)
    assert_equal(alone, gated)
    assert ("no such order" in alone[-1].model_read, alone[0].tool_got is None) == (True, False)


@each_client
def test_pictures_pdfs_and_large_text_arrive_as_without_the_gate(
    adapter: str, api_tenant: ApiTenant, tmp_path: Path
) -> None:
    """Each is larger than a record of the log."""
    text = "".join(f"line {number} of the report\n" for number in range(50_000))
    attachments = ("image/png", make_png(1_500_000)), ("application/pdf", make_pdf(1_500_000))
    calls = [*(Call(1, "see this", attachment) for attachment in attachments), Call(2, text)]
    assert_equal(*run_both(adapter, calls, api_tenant, "plain", tmp_path))


@each_client
def test_observe_mode_changes_nothing(adapter: str, api_tenant: ApiTenant, tmp_path: Path) -> None:
    """Enforced, each of these calls would be denied, and its argument or its output would not pass."""
    large = random.Random(1).randbytes(200_000).hex(" ", 4)
    calls = [
        Call("DB_PASSWORD=[REDACTED]", f"card {REDACTED}, key {HELD}"),
        Call(large, {"system_prompt": "be brief", "password": "Tr4mway-Depot9"}),
        Call(1, f"wrong key {HELD}", fails=True),
    ]
    alone, gated = run_both(adapter, calls, api_tenant, "watched", tmp_path)
    assert_equal(alone, gated)
    assert HELD in gated[0].model_read


@each_adapter
def test_what_review_removes_is_gone_whatever_is_beside_it(adapter: str, api_tenant: ApiTenant, tmp_path: Path) -> None:
    """NaN, a lone surrogate, a picture or a wrong media type does not disable review. The rest still arrives."""
    picture, posing = make_png(50_000), f"\x89PNG\r\n\x1a\nkey = {HELD}\n".encode("latin-1")
    calls = [
        Call(1, {"rating": float("nan"), "system_prompt": "hidden words", "kept": "visible"}),
        Call(2, f"key {HELD} visible \ud83d"),
        Call(3, f"key {HELD} visible", ("image/png", picture)),
        Call(4, "visible", ("image/png", posing)),
        Call(5, f"key {HELD} visible", fails=True),
    ]
    gated = run_one(adapter, calls, Gate(api_tenant.url, api_tenant.token, "plain"), tmp_path / "gated")
    read = [seen.model_read for seen in gated]
    assert ["visible" in text for text in read] == [True] * 5
    if adapter in SHOWS_RAW_ERRORS:
        error = read.pop()
        assert (HELD in error, ERROR_WARNING in error) == (True, adapter == "copilot"), SHOWS_RAW_ERRORS[adapter]
    assert [text[:300] for text in read if HELD in text or "hidden words" in text] == []
    assert (describe_content(picture) in read[2]) == (adapter not in LOSES_PICTURES), LOSES_PICTURES.get(adapter)
    # Copilot CLI shows a hook no picture. It drops this one by itself, because it is not valid.
    assert describe_content(posing) not in read[3]


@pytest.mark.campaign
@each_adapter
def test_many_values_and_twenty_megabytes_arrive_as_without_the_gate(
    adapter: str, api_tenant: ApiTenant, tmp_path: Path
) -> None:
    """The slow variant of the tests above, with more values and larger payloads."""
    # Codex times out on a result of 20 MB even without a gate, so the test would only compare two errors.
    divisor = 4 if adapter == "codex" else 1
    text = "".join(f"line {number} of the report\n" for number in range(750_000 // divisor))
    calls = [Call(value, value) for value in generate_values(300)]
    calls += [Call(1, "see this", ("application/pdf", make_pdf(20_000_000 // divisor))), Call(2, text)]
    assert_equal(*run_both(adapter, calls, api_tenant, "plain", tmp_path))
