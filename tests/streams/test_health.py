"""The health endpoint and the logs of a process."""

from __future__ import annotations

import io
import json
import logging
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import structlog

from sluicegate.processors.run import WATCHDOG, RunningService
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.process.health import Health, HealthServer
from sluicegate.streams.process.logs import set_up_logs
from sluicegate.streams.process.loopback import LOOPBACK
from sluicegate.streams.settings import Settings

LABELS = {"application": "timers", "instance": "1"}
DETAILS = {"open_timers": 3, "commit_count": 2, "lag_records": {"timer.requests/0": 7}, "state": "running"}


def ask(url: str) -> tuple[int, str, bytes]:
    try:
        with urllib.request.urlopen(url, timeout=5) as answer:  # noqa: S310  # a loopback page of the test's own
            return answer.status, answer.headers["Content-Type"], answer.read()
    except urllib.error.HTTPError as error:
        return error.code, error.headers["Content-Type"], error.read()


def test_a_ready_process_says_so_as_json() -> None:
    """The response is 200, with the process's labels and figures."""
    with HealthServer(lambda: Health(True, DETAILS), LABELS) as server:
        status, kind, body = ask(f"{server.endpoint}/health")
    assert (status, kind) == (200, "application/json")
    assert json.loads(body) == {"ready": True, **LABELS, **DETAILS}


def test_a_process_that_is_not_ready_answers_503() -> None:
    """A probe needs to read the status only."""
    with HealthServer(lambda: Health(False), LABELS) as server:
        status, _, body = ask(f"{server.endpoint}/health")
    assert status == 503
    assert json.loads(body)["ready"] is False


def test_a_failing_health_check_answers_503() -> None:
    """The server fails closed on an exception and keeps answering requests."""

    def broken() -> Health:
        raise RuntimeError("no status")

    with HealthServer(broken, LABELS) as server:
        for page in ("health", "metrics", "health"):
            status, _, body = ask(f"{server.endpoint}/{page}")
            assert status == 503
            assert "no status" in json.loads(body)["error"]


def test_the_figures_of_a_report_are_metrics() -> None:
    """Numbers get the process's labels, and mappings give one line per entry. Strings are not metrics."""
    with HealthServer(lambda: Health(True, DETAILS), LABELS) as server:
        status, kind, body = ask(f"{server.endpoint}/metrics")
    lines = body.decode().splitlines()
    assert status == 200
    assert kind.startswith("text/plain")
    assert 'sluicegate_ready{application="timers"} 1.0' in lines
    assert 'sluicegate_open_timers{application="timers"} 3.0' in lines
    assert 'sluicegate_lag_records{application="timers",partition="0",topic="timer.requests"} 7.0' in lines
    assert "# TYPE sluicegate_commits_total counter" in lines
    assert not [line for line in lines if "state" in line]


def test_the_figures_are_current() -> None:
    """Nothing is cached: the second answer shows the second state."""
    states = iter([Health(True, {"open_timers": 1}), Health(True, {"open_timers": 2})])
    with HealthServer(lambda: next(states), LABELS) as server:
        assert json.loads(ask(f"{server.endpoint}/health")[2])["open_timers"] == 1
        assert json.loads(ask(f"{server.endpoint}/health")[2])["open_timers"] == 2


def test_nothing_else_is_served() -> None:
    """No listing, no file, no other method."""
    with HealthServer(lambda: Health(True), LABELS) as server:
        assert ask(f"{server.endpoint}/")[0] == 404
        assert ask(f"{server.endpoint}/../etc/passwd")[0] == 404
        request = urllib.request.Request(f"{server.endpoint}/health", data=b"x")  # noqa: S310  # as above
        with pytest.raises(urllib.error.HTTPError, match="501"):
            urllib.request.urlopen(request, timeout=5)  # noqa: S310  # as above


def test_it_listens_on_loopback_and_a_taken_port_is_an_error() -> None:
    """Other hosts cannot connect, and a port that is in use raises an error."""
    with HealthServer(lambda: Health(True), LABELS) as server:
        assert server.server_address[0] == LOOPBACK
        with pytest.raises(Unavailable, match=f"`{server.port}`"):
            HealthServer(lambda: Health(True), LABELS, port=server.port)


def test_a_processor_answers_at_the_port_of_the_settings(tmp_path: Path) -> None:
    """A monitoring system that scrapes `metrics_port` finds the process there."""
    with HealthServer(lambda: Health(True), LABELS) as server:
        port = server.port  # free again when the server is closed
    settings = Settings(run_dir=tmp_path, metrics_host="127.0.0.2", metrics_port=port)
    with closing(RunningService("timers", settings, "0")) as service:
        service.set_health_check(lambda: Health(True, DETAILS))
        assert b"sluicegate_open_timers" in ask(f"http://127.0.0.2:{port}/metrics")[2]


def test_a_process_is_live_but_not_ready_while_it_starts_and_stops(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nobody should restart it then, and nobody should send it work."""

    def statuses() -> list[int]:
        port = json.loads((tmp_path / "run/gate.0.json").read_text())["health_port"]
        return [ask(f"http://{LOOPBACK}:{port}/{page}")[0] for page in ("live", "ready", "metrics")]

    with closing(RunningService("gate", Settings(run_dir=tmp_path), "0")) as service:
        assert statuses() == [200, 503, 200]
        service.set_health_check(lambda: Health(True))
        assert statuses() == [200, 200, 200]
        monkeypatch.setattr(WATCHDOG, "stopping", True)
        assert statuses() == [200, 503, 200]


@pytest.fixture
def untouched_logs() -> Iterator[None]:
    """Give the test run its own loggers back."""
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    structlog.reset_defaults()


def lines_of(stream: io.StringIO) -> list[dict[str, Any]]:
    return [json.loads(line) for line in stream.getvalue().splitlines()]


@pytest.mark.usefixtures("untouched_logs")
def test_logs_are_json_lines_away_from_a_terminal() -> None:
    """One object a line, whoever wrote it: structlog, the standard library, an exception over many lines."""
    stream = io.StringIO()
    set_up_logs("timers", "1", stream=stream)
    structlog.get_logger("ours").info("timers recovered", open=3)
    logging.getLogger("theirs").warning("slow %s", "broker", extra={"node": 1})
    try:
        int("line\nbreak")
    except ValueError:
        logging.getLogger("theirs").exception("it failed")
    first, second, third = lines_of(stream)
    assert (first["message"], first["open"], first["level"], first["logger"]) == ("timers recovered", 3, "info", "ours")
    assert (second["message"], second["node"], second["level"]) == ("slow broker", 1, "warning")
    assert "ValueError" in third["exception"]
    assert {line["application"] for line in (first, second, third)} == {"timers"}
    assert {line["instance"] for line in (first, second, third)} == {"1"}


@pytest.mark.usefixtures("untouched_logs")
def test_noisy_libraries_log_only_warnings_and_errors() -> None:
    """Their info messages are dropped."""
    stream = io.StringIO()
    set_up_logs("timers", "1", stream=stream)
    logging.getLogger("faust.app").info("starting")
    logging.getLogger("aiokafka.conn").error("gone")
    assert [line["message"] for line in lines_of(stream)] == ["gone"]


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        """As a terminal does."""
        return True


@pytest.mark.usefixtures("untouched_logs")
def test_a_terminal_gets_lines_for_people(monkeypatch: pytest.MonkeyPatch) -> None:
    """No JSON there, and no colour where none is wanted."""
    monkeypatch.setenv("NO_COLOR", "1")
    stream = Terminal()
    set_up_logs("timers", "1", stream=stream)
    logging.getLogger("ours").info("ready")
    assert "ready" in stream.getvalue()
    assert not stream.getvalue().startswith("{")
    assert "\x1b" not in stream.getvalue()


@pytest.mark.usefixtures("untouched_logs")
def test_an_unknown_level_is_named() -> None:
    """The error lists the valid levels."""
    with pytest.raises(BadInput, match="`loud` is unknown; use one of debug, info"):
        set_up_logs("timers", "1", level="loud")
