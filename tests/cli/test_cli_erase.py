"""`sluicegate erase` without a broker: its refusals, its confirmation prompt and its output."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from sluicegate.cli.audit.verify import _print_report
from sluicegate.cli.operate.erase import ERASED_TEXT, REMAINING_TEXTS, _print_result, erase
from sluicegate.cli.output import Output
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.errors import BadInput, KeyErased, Unavailable
from sluicegate.schemas.key_ids import job_key, to_month
from sluicegate.streams.keys.folder import create_operator_key
from sluicegate.streams.keys.request import ErasedUnit, Erasure
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.settings import Settings
from tests.support.worlds.key_log import make_key_manager

NOW_MS = time.time_ns() // 1_000_000
KEY = job_key("default", "support", NOW_MS, "j").text


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "run"))
    return Settings()


@pytest.fixture
def store(settings: Settings) -> KeyStore:
    key_store = KeyStore(settings.run_dir / "keystore.db", make=True)
    key_store.leaf(KEY, create=True)
    return key_store


def test_a_scope_and_a_reason_are_required(store: KeyStore) -> None:
    """Neither has a default."""
    with pytest.raises(BadInput, match="give --agent or --job"):
        erase(reason="asked to", yes=True)
    with pytest.raises(BadInput, match="--reason is empty"):
        erase(agent="support", reason=" ", yes=True)
    assert store.leaf(KEY)


@pytest.mark.parametrize(("agent", "job"), [("support", ""), ("support", "run:"), ("", "j")])
def test_an_empty_option_does_not_widen_the_erasure(store: KeyStore, agent: str, job: str) -> None:
    """An unset shell variable gives an empty option, which once meant all jobs or all agents."""
    with pytest.raises(BadInput, match="is empty, so nothing was erased"):
        erase(agent=agent, job=job, reason="asked to", yes=True)
    assert store.leaf(KEY)


def test_non_interactive_use_requires_yes(store: KeyStore) -> None:
    """Erasing is irreversible, so it needs confirmation. Without a terminal or `--yes`, nothing is erased."""
    for as_json in (False, True):
        with pytest.raises(BadInput, match="or give --yes"):
            erase(agent="support", reason="asked to", as_json=as_json)
    assert store.leaf(KEY)


def test_it_leaves_no_empty_store(settings: Settings) -> None:
    """In a folder without keys it fails, and makes nothing."""
    with pytest.raises(BadInput, match="no key file"):
        erase(job="j", reason="asked to", yes=True)
    assert not settings.run_dir.exists()


def test_nothing_is_erased_without_a_signed_log_record(store: KeyStore, settings: Settings) -> None:
    """The log must record who erased. Without the operator's key or without a broker, the keys stay."""
    with pytest.raises(BadInput, match="operator"):
        erase(agent="support", reason="asked to", yes=True)
    create_operator_key(settings, "operator")
    with pytest.raises(Unavailable, match="no Kafka was started"):
        erase(agent="support", reason="asked to", yes=True)
    assert store.leaf(KEY)


@pytest.mark.parametrize(("agent", "job"), [("support", ""), ("support", "j"), ("", "j")])
def test_only_the_given_scope_is_erased(store: KeyStore, agent: str, job: str) -> None:
    """The scope is all jobs of an agent, one job of an agent, or a job id of any agent."""
    other = job_key("default", "ops", NOW_MS, "k").text
    store.leaf(other, create=True)
    units = make_key_manager(store, []).erase(Erasure(agent, job, [], "asked to"), "operator/omar")
    assert ErasedUnit("support", to_month(NOW_MS), before=False) in units
    with pytest.raises(KeyErased, match="by `operator/omar`: asked to"):
        store.leaf(KEY)
    assert store.leaf(other)


def test_it_tells_what_is_gone_and_what_stays(capsys: pytest.CaptureFixture[str]) -> None:
    """Evidence stays, and so do copies that the command cannot reach. Both text and JSON output say so."""
    units = (ErasedUnit("support", "2026-11", before=False), ErasedUnit("support", "2026-10", before=True))
    _print_result(Output(as_json=False), "job j of support", {"scope": "job:j"}, units)
    output = capsys.readouterr().out
    assert "support\t2026-11\tnow\nsupport\t2026-10\tbefore\n" in output
    assert f"erased for job j of support: {ERASED_TEXT}" in output
    assert all(f"remains: {line}" in output for line in REMAINING_TEXTS)
    _print_result(Output(as_json=True), "", {"scope": "job:j"}, units)
    document = json.loads(capsys.readouterr().out)
    assert document["units"][0] == {"agent_id": "support", "month": "2026-11", "before": False}
    assert (document["kind"], document["stays"]) == ("erase", list(REMAINING_TEXTS))


def test_verify_says_what_it_recomputed_without_a_payload(capsys: pytest.CaptureFixture[str]) -> None:
    """The report has three separate counts: fully recomputed, recomputed from facts, and not recomputed."""
    report = VerifyReport({"Granted": 3}, 9, 0, [], 0, erased={"Decision": 2}, as_recorded={"Result": 1})
    _print_report(Output(as_json=False), report)
    output = capsys.readouterr().out
    assert "recomputed: 3 Granted\n" in output
    assert "recomputed from recorded facts, because the payload is erased: 2 Decision\n" in output
    assert "recomputed in part: 1 Result\n" in output
    assert "clean" in output
