"""The command line's output: help, JSON, errors, exit codes, and the modules that it loads."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.adapter_commands import ADAPTER_COMMANDS
from sluicegate.cli.main import build_command_tree, run
from sluicegate.cli.output import Output, print_error, to_json
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.settings import Settings
from tests.support.project_sources import ROOT

ROOT_COMMAND: Any = build_command_tree()
HEAVY = ("confluent_kafka", "clickhouse_connect", "chdb", "quixstreams", "faust", "aiokafka")


def commands() -> list[tuple[str, ...]]:
    """Every command and group, as words."""
    commands: list[tuple[str, ...]] = [()]
    for name, command in ROOT_COMMAND.commands.items():
        commands.append((name,))
        commands += [(name, inner) for inner in getattr(command, "commands", {})]
    return commands


def call(*args: str, cwd: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run the command line in a process of its own, without any settings of ours."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("SLUICEGATE_")}
    return subprocess.run(
        [sys.executable, "-m", "sluicegate.cli.main", *args],
        cwd=cwd,
        env={**own, **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize("words", commands(), ids=" ".join)
def test_every_command_explains_itself(words: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    """Every command has a help text, and no argument or option of it is without one."""
    assert run([*words, "--help"]) == 0
    usage = f"usage: sluicegate {words[0]}" if words and words[0] in ADAPTER_COMMANDS else "Usage: sluicegate"
    assert usage in capsys.readouterr().out
    command = ROOT_COMMAND
    for word in words:
        command = command.commands[word]
    assert command.help
    for parameter in command.params:
        assert getattr(parameter, "help", None), parameter.name


@pytest.mark.parametrize("words", [(), ("--help",)])
def test_help_says_where_to_start(words: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    """Four ways to start come before the list of commands, each on a line of its own."""
    run(words)
    introduction = capsys.readouterr().out.partition("Options")[0]
    assert re.findall(r"^ +sluicegate (\w+)  ", introduction, re.MULTILINE) == ["dev", "demo", "setup", "up"]


def test_every_command_takes_json() -> None:
    """All have --json, except that `demo` tells a story, `run` only logs, `mcp` speaks MCP, and `hooks` writes JSON."""
    without = []
    for words in commands():
        command = ROOT_COMMAND
        for word in words:
            command = command.commands[word]
        if not hasattr(command, "commands") and "as_json" not in [param.name for param in command.params]:
            without.append(words)
    assert without == [("demo",), ("run",), ("mcp",), ("hooks",)]


def test_help_and_offline_commands_load_neither_kafka_nor_clickhouse(tmp_path: Path) -> None:
    """A command that needs no broker starts quickly because it imports no client library."""
    from sluicegate.admin.policy_folder import get_built_in_folder

    policies = str(get_built_in_folder())
    offline = [
        ["--help"],
        ["up", "--help"],
        ["policy", "check", policies],
        ["policy", "check", policies, "--json"],
        ["agents", "list", "--policies", policies],
        ["audit", "query", "SELECT 1"],
    ]
    code = (
        "import sys\nfrom sluicegate.cli.main import run\n"
        f"loaded = []\nfor words in {offline!r}:\n"
        f"    run(words)\n    loaded += [(words, name) for name in {HEAVY!r} if name in sys.modules]\n"
        "print(loaded, file=sys.stderr)"
    )
    answer = subprocess.run(
        [sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=True
    )
    assert answer.stderr.splitlines()[-1] == "[]"


def test_an_error_is_one_line_on_stderr(tmp_path: Path) -> None:
    """Invalid input exits 2 with one line that says what to do; stdout stays empty."""
    answer = call("policy", "check", "nowhere", cwd=tmp_path)
    assert (answer.returncode, answer.stdout) == (2, "")
    assert len(answer.stderr.splitlines()) == 1
    assert answer.stderr.startswith("error: cannot read `nowhere`")


def test_a_bad_setting_is_unusable_input(tmp_path: Path) -> None:
    """A setting that cannot be used is named, with exit 2."""
    answer = call("control", "show", cwd=tmp_path, SLUICEGATE_PARTITIONS="many")
    assert answer.returncode == 2
    assert "`partitions`" in answer.stderr


def test_what_does_not_run_is_unavailable(tmp_path: Path) -> None:
    """Without a broker a command that needs one says how to start it and exits 3."""
    answer = call("control", "show", "--json", cwd=tmp_path)
    assert (answer.returncode, answer.stdout) == (3, "")
    assert "sluicegate up" in answer.stderr


def test_an_unknown_command_is_unusable_input(tmp_path: Path) -> None:
    """A word that is no command exits 2."""
    assert call("frobnicate", cwd=tmp_path).returncode == 2


@pytest.mark.slow
def test_no_colour_when_not_on_a_terminal(tmp_path: Path) -> None:
    """Nothing that is piped holds an escape sequence or a closing line for people at a terminal."""
    from sluicegate.admin.policy_folder import get_built_in_folder

    for words in (("--help",), ("policy", "check", str(get_built_in_folder())), ("frobnicate",)):
        answer = call(*words, cwd=tmp_path)
        assert "\x1b" not in answer.stdout + answer.stderr
        assert "next:" not in answer.stdout


def test_json_is_exactly_one_document(capsys: pytest.CaptureFixture[str]) -> None:
    """With --json nothing but the result is on stdout, whatever else a command prints."""
    out = Output(as_json=True)
    out.say("words")
    out.print_table(("a",), [(1,)])
    out.suggest("more")
    out.print_json({"a": "\x1b[31m\u202e"})
    text = capsys.readouterr().out
    assert json.loads(text) == {"a": "\x1b[31m\u202e"}
    assert text.isascii()
    assert "\x1b" not in text


def test_json_of_events_and_faults() -> None:
    """Structs become objects of their fields."""
    from sluicegate.files.faults import Fault

    assert json.loads(to_json(Fault("a.yaml", 1, 2, "x", "m", "f")))["column"] == 2


def test_a_table_in_a_pipe_is_tab_separated_and_harmless(capsys: pytest.CaptureFixture[str]) -> None:
    """Tabs, line breaks and terminal escape sequences in cells are escaped."""
    Output(as_json=False).print_table(("a", "b"), [("one\ttwo\n", None), ("\x1b[2J", 3)])
    assert capsys.readouterr().out == "a\tb\none\\ttwo\\n\t-\n\\x1b[2J\t3\n"


def test_errors_have_their_exit_codes(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """Invalid input exits with 2, an unavailable service with 3, and Ctrl-C with 130."""
    from sluicegate.cli import main

    for raised, code in ((BadInput("x"), 2), (Unavailable("y"), 3), (KeyboardInterrupt(), 130)):

        def fail(error: BaseException = raised, **_: object) -> None:
            raise error

        monkeypatch.setattr(main, "build_command_tree", lambda fail=fail: fail)
        assert main.run([]) == code
    assert capsys.readouterr().err == "error: x\nerror: y\n"


def test_publish_labels_each_problem_of_a_policy_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A problem in a file has its own label after its position, so the line does not also start with `error:`."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine/rules.yaml").write_text("rules:\n  - { id: a, match: { topics: [job.a] }, decision: alow }\n")
    assert run(["policy", "publish", "mine"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert (line.startswith("rules.yaml:2:"), line.count("error:")) == (True, 1), line


@pytest.mark.parametrize(
    ("message", "prefix"),
    [
        ("rules.yaml:2:5: warning: the rule never matches; remove it", ""),
        ("rules.yaml: error: unknown key `a`; remove it", ""),
        ("cannot read `a: error: b`; name another file", "error: "),
    ],
)
def test_only_a_line_without_a_label_gets_one(message: str, prefix: str, capsys: pytest.CaptureFixture[str]) -> None:
    """A warning is not called an error, and a label inside quoted input does not count."""
    print_error(BadInput(message))
    assert capsys.readouterr().err == f"{prefix}{message}\n"


def test_the_help_of_archive_check_says_that_it_archives_raw_outputs() -> None:
    """The option sounds read-only, but what it archives is never deleted."""
    (check,) = (option for option in ROOT_COMMAND.commands["archive"].params if option.name == "check")
    assert "still archives" in check.help
    assert "raw outputs" in check.help


def test_an_error_cannot_control_the_terminal(tmp_path: Path) -> None:
    """Escape sequences in the user's input are escaped when an error quotes it."""
    answer = call("policy", "check", "no\x1b[2Jwhere", cwd=tmp_path)
    assert "\x1b" not in answer.stderr
    assert "\\x1b[2J" in answer.stderr


def test_in_a_clone_the_shipped_policies_are_published(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """There `policies/` is the package, whose `output-policy.yaml` is no bundle; a folder of one's own counts."""
    from sluicegate.admin.policy_folder import get_built_in_folder, resolve_policy_folder

    monkeypatch.chdir(ROOT)
    assert resolve_policy_folder(Settings()) == get_built_in_folder()
    monkeypatch.chdir(tmp_path)
    assert resolve_policy_folder(Settings()) == get_built_in_folder()
    own = tmp_path / "policies"
    own.mkdir()
    (own / "rules.yaml").write_text("rules: []\n")
    assert resolve_policy_folder(Settings()) == Path("policies")


def test_help_is_wrapped_only_to_the_terminal() -> None:
    """The line breaks of a docstring would make every second line short."""
    paragraphs = ROOT_COMMAND.commands["archive"].help.split("\n\n")
    assert (len(paragraphs), [text for text in paragraphs if "\n" in text]) == (3, [])


def test_no_help_shows_a_python_type(capsys: pytest.CaptureFixture[str]) -> None:
    """An option whose type comes from an event's schema showed `<typing.Annotated[...]>`."""
    for words in commands():
        assert run([*words, "--help"]) == 0
        assert "typing." not in capsys.readouterr().out, words


def test_a_table_that_is_piped_has_no_formula(capsys: pytest.CaptureFixture[str]) -> None:
    """It is tab-separated, so people open it in a spreadsheet. Numbers and the dash for a missing value stay."""
    Output(False).print_table(["job"], [["=A1", "+A1", "-A1", "@A1", "a;=A1", -5, -0.5, None]])
    assert capsys.readouterr().out == "job\n'=A1\t'+A1\t'-A1\t'@A1\ta;'=A1\t-5\t-0.5\t-\n"


def test_help_names_values_as_the_reference_does(capsys: pytest.CaptureFixture[str]) -> None:
    """Typer's own help has `<list[str]>`, `<bool>` for a flag, and `{topic}` for a required argument."""
    for words in (("job", "submit"), ("agents", "level"), ("approvals", "approve"), ("policy", "check"), ("up",), ()):
        assert run([*words, "--help"]) == 0
    text = capsys.readouterr().out
    assert not re.findall(r"<(?:str|bool|int|float|path|list)\b.*", text)
    for usage in ("submit [OPTIONS] TOPIC [PAYLOAD] ", "[OPTIONS] [AGENT] [LEVEL] ", "[OPTIONS] REQUEST... "):
        assert usage in text


@pytest.mark.parametrize("width", [60, 100, 116, 160, 250])
def test_a_table_on_a_terminal_cuts_no_word(
    width: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """People copy ids from tables. A table that is too wide for the terminal becomes a list."""
    monkeypatch.setenv("COLUMNS", str(width))
    columns = ["request", "queue", "agent", "topic", "job", "time left", "reason"]
    reason = "A person approves every change to production"
    row = [f"request-{'e3' * 16}", "security-approvers", "deployer", "job.deploy.web", "j" * 30, "3 h", reason]
    out = Output(as_json=False)
    out.on_terminal = True
    out.print_table(columns, [row])
    text = capsys.readouterr().out
    assert set(" ".join([*columns, *row]).split()) <= set(text.replace(":", "").split())
    assert max(map(len, text.splitlines())) <= width
    assert text.startswith("request  ") == (width >= 160)
