"""The generated reference pages match the code, and everything that they list has a description."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from scripts import generate_reference
from scripts.generate_reference import Command, MissingDescriptionError, Parameter, generate, render_command
from sluicegate.cli.main import run
from sluicegate.files.descriptions import read_descriptions
from sluicegate.streams.settings import Settings
from tests.support.project_sources import ROOT


def test_the_generated_files_match_the_code(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Each file is current, whatever the terminal, the settings and the working folder are."""
    monkeypatch.setenv("COLUMNS", "37")
    monkeypatch.setenv("SLUICEGATE_TENANT", "acme")
    monkeypatch.chdir(tmp_path)
    stale = [path.name for path, text in generate().items() if path.read_text("utf-8") != text]
    assert stale == [], "run `make reference`"


@pytest.mark.parametrize(
    "command",
    [
        Command("sluicegate new", "", [], is_group=False),
        Command("sluicegate new", "Do it.", [Parameter("--fast", "", None)], is_group=False),
    ],
)
def test_a_command_or_option_without_help_is_refused(command: Command) -> None:
    """The generator fails instead of writing an empty description."""
    with pytest.raises(MissingDescriptionError, match="sluicegate new"):
        list(render_command(command))


@pytest.mark.parametrize("key", ["partitions", "risk_tags_only"])
def test_a_setting_or_policy_key_without_a_description_is_refused(key: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the key, also if the key belongs to a nested model."""
    monkeypatch.setattr(
        generate_reference,
        "read_descriptions",
        lambda model: {name: "" if name == key else text for name, text in read_descriptions(model).items()},
    )
    with pytest.raises(MissingDescriptionError, match=key):
        generate()


def save_example(page: str, folder: Path) -> str:
    """Write the YAML example of a page to the file that its first line names, and return the page's text."""
    text = (ROOT / "docs/reference" / page).read_text("utf-8")
    ((name, content),) = re.findall(r"```yaml\n# (\S+)\n(.*?)```", text, re.DOTALL)
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_text(content)
    return text


def test_the_examples_in_the_introductions_work(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The settings file loads, and the policy file gives the output that its page shows."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SLUICEGATE_CONFIG", raising=False)
    save_example("settings.md", tmp_path)
    assert Settings().request_timeout_sec == 7200
    page = save_example("policy-keys.md", tmp_path)
    assert run(["policy", "check", "my-policies"]) == 0
    assert f"```text\n{capsys.readouterr().out}```" in page
