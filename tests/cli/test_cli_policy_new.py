"""`sluicegate policy new`: answered by options, or asked on a terminal; it overwrites nothing."""

from __future__ import annotations

import io
import json
import shlex
from pathlib import Path

import pytest

from sluicegate.cli.main import run

ALL = ["--irreversible", "--no-routine", "--new", "--no-high-volume", "--sensitive"]


class Terminal(io.StringIO):
    """What a person types."""

    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def _own_place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.stdin", io.StringIO())


def test_with_every_answer_given_nothing_is_asked(capsys: pytest.CaptureFixture[str]) -> None:
    """One JSON document lists the answers, patterns and files. The first suggested next command works."""
    assert run(["policy", "new", *ALL, "my policies", "--json"]) == 0
    output, asked = capsys.readouterr()
    answer = json.loads(output)
    assert asked == ""
    assert [pattern["number"] for pattern in answer["patterns"]] == [1, 3, 5]
    assert {name for name, yes in answer["answers"].items() if yes} == {"irreversible", "new", "sensitive"}
    assert all((Path("my policies") / name).is_file() for name in answer["files"])
    assert run(["policy", "check", "my policies"]) == 0
    assert run(shlex.split(answer["next"][0])[1:]) == 0


def test_the_folder_tells_how_it_was_made(capsys: pytest.CaptureFixture[str]) -> None:
    """The command in bundle.yaml makes the same folder again."""
    run(["policy", "new", *ALL, "first"])
    text = Path("first/bundle.yaml").read_text(encoding="utf-8")
    command = next(line.removeprefix("#") for line in text.splitlines() if "sluicegate policy new" in line)
    assert run([*command.split()[1:], "second"]) == 0
    assert Path("second/bundle.yaml").read_text(encoding="utf-8") == text


def test_without_a_terminal_each_missing_answer_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    """Exit 2, and nothing is written."""
    assert run(["policy", "new", "--irreversible", "--no-routine", "--new", "--sensitive"]) == 2
    error = capsys.readouterr().err
    assert "`--high-volume` or `--no-high-volume`" in error
    assert "`FOLDER`" in error
    assert "--routine" not in error
    assert list(Path().iterdir()) == []


def test_what_is_missing_is_asked_on_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only unanswered questions are asked, on stderr. If the folder already exists, the prompt repeats."""
    Path("taken").mkdir()
    Path("taken/notes.txt").touch()
    monkeypatch.setattr("sys.stdin", Terminal("y\nn\ntaken\nfree\n"))
    assert run(["policy", "new", "--no-irreversible", "--no-routine", "--no-new", "--json"]) == 0
    output, asked = capsys.readouterr()
    assert "4. " in asked
    assert "5. " in asked
    assert "3. " not in asked
    assert "`taken` already exists" in asked
    answer = json.loads(output)
    assert (answer["folder"], answer["answers"]["high_volume"], answer["answers"]["sensitive"]) == ("free", True, False)


def test_nothing_is_overwritten(capsys: pytest.CaptureFixture[str]) -> None:
    """An existing file or non-empty folder is refused before any question is asked. An empty folder is accepted."""
    Path("empty").mkdir()
    assert run(["policy", "new", *ALL, "empty"]) == 0
    before = {path: path.read_bytes() for path in Path("empty").rglob("*.yaml")}
    assert run(["policy", "new", *ALL, "empty"]) == 2
    assert run(["policy", "new", "empty/bundle.yaml"]) == 2
    assert "not overwritten" in capsys.readouterr().err
    assert {path: path.read_bytes() for path in Path("empty").rglob("*.yaml")} == before
