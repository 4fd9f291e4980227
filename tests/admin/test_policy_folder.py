"""The log is the truth: a policy folder undoes nothing that was published in another way, unless the user says so."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from sluicegate.admin.active_policy import to_snapshot
from sluicegate.admin.folder_sync import FolderSync
from sluicegate.admin.observe_mode import warn_of_observe_mode
from sluicegate.admin.policy_folder import get_built_in_folder, resolve_policy_folder, write_texts
from sluicegate.admin.prepare import choose_policy_source, prepare, read_bundle
from sluicegate.cli.main import run
from sluicegate.cli.output import Output
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.control.state import ControlState, Proposal
from sluicegate.streams.keys.folder import create_person_key
from sluicegate.streams.settings import Settings

RULE = 'rules: [{ match: { topics: ["job.a"] }, decision: deny }]\n'
FIRST = {"rules.yaml": RULE, "reviewers.yaml": "people: [{ id: ken, name: Ken }]"}
STRICTER = {**FIRST, "incident.yaml": RULE}


class History:
    """A folder `pol` that `up` has published. Each method is one thing that can happen afterwards."""

    def __init__(self) -> None:
        self.folder, self.state = Path("pol"), ControlState()
        write_texts(self.folder, FIRST)
        self.publish()

    def sync(self) -> FolderSync:
        return FolderSync(Settings(), self.state, self.folder, read_bundle(Settings(), self.folder))

    def _activate(self, texts: dict[str, str]) -> None:
        snapshot = to_snapshot(parse_bundle(texts))
        self.state = ControlState(active=snapshot, activated=(*self.state.activated, snapshot.digest))

    def _propose(self, texts: dict[str, str]) -> None:
        now_ms = time.time_ns() // 1_000_000
        proposal = Proposal("c", to_snapshot(parse_bundle(texts)), self.state.settings, "o", None, now_ms, ())
        self.state = replace(self.state, proposed=proposal)

    def publish(self) -> None:
        self.sync().record_published(adopt=True)
        self.sign_off()

    def propose(self) -> None:
        self.sync().record_published()
        self._propose(read_folder(self.folder))

    def sign_off(self) -> None:
        self._activate(read_folder(self.folder))

    def expire(self) -> None:
        assert self.state.proposed is not None
        self.state = replace(self.state, proposed=replace(self.state.proposed, appended_at_ms=0))

    def publish_on_page(self) -> None:
        self._activate(STRICTER)

    def propose_on_page(self) -> None:
        self._propose(STRICTER)

    def roll_back(self) -> None:
        self._activate(FIRST)

    def edit(self) -> None:
        write_texts(self.folder, {"rules.yaml": read_folder(self.folder)["rules.yaml"].replace("job.a", "job.aa")})

    def observe(self) -> None:
        write_texts(self.folder, {"rules.yaml": f"mode: observe\n{RULE}"})

    def draft(self) -> None:
        write_texts(self.folder, {"new-agent.yaml": f"mode: observe\n{RULE}"})

    def tighten(self) -> None:
        write_texts(self.folder, STRICTER)

    def stash(self) -> None:
        (self.folder / "incident.yaml").unlink()

    def comment(self) -> None:
        write_texts(self.folder, {"rules.yaml": f"# why\n{RULE}"})

    def make_key(self) -> None:
        create_person_key(Settings(), "ken")

    def merge(self) -> None:
        self.sync().export_active()
        shutil.copy(".sluicegate/active-policy/incident.yaml", self.folder)

    def move(self) -> None:
        self.folder = self.folder.rename("moved")

    def lose_record(self) -> None:
        Path(".sluicegate/policy-folder.json").unlink()

    def name_built_in(self) -> None:
        self.folder = get_built_in_folder().parent / "first-agent"

    def name_own(self) -> None:
        self.folder = Path("pol")


@pytest.fixture
def history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> History:
    """A project in the working folder."""
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return History()


@pytest.mark.parametrize(
    ("steps", "outcome"),
    [
        ("edit", "folder"),
        ("make_key", "folder"),
        ("observe", "active"),
        ("draft", "folder"),
        ("observe publish edit", "folder"),
        ("tighten publish stash", "active"),
        ("tighten publish stash edit", "folder"),
        ("tighten publish stash publish tighten", "folder"),
        ("publish_on_page", "active"),
        ("publish_on_page comment make_key", "active"),
        ("publish_on_page move", "active"),
        ("publish_on_page lose_record", "active"),
        ("publish_on_page edit", "in incident.yaml"),
        ("publish_on_page edit move", "in incident.yaml"),
        ("publish_on_page edit lose_record", "in incident.yaml"),
        ("publish_on_page edit merge", "folder"),
        ("publish_on_page roll_back edit", "folder"),
        ("edit publish roll_back", "active"),
        ("edit publish roll_back edit", "in rules.yaml"),
        ("edit propose edit", "folder"),
        ("edit propose expire", "active"),
        ("edit propose expire edit", "folder"),
        ("edit propose sign_off edit", "folder"),
        ("edit propose sign_off roll_back edit", "in rules.yaml"),
        ("propose_on_page", "active"),
        ("propose_on_page edit", "discards the proposal"),
        ("propose_on_page expire edit", "folder"),
        ("name_built_in", "with a built-in one"),
        ("name_built_in publish name_own", "folder"),
    ],
)
def test_a_start_publishes_keeps_or_asks(history: History, steps: str, outcome: str) -> None:
    """Only a folder that changed is published. If that would lose something, the error says what, and how to go on."""
    for step in steps.split():
        getattr(history, step)()
    if outcome in ("folder", "active"):
        assert choose_policy_source(Output(as_json=True), history.sync()) == outcome
    else:
        with pytest.raises(BadInput, match=f"(?s){outcome}.*--prefer active.*--prefer folder"):
            choose_policy_source(Output(as_json=True), history.sync())


def test_the_folder_is_found_from_anywhere(history: History, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also in a copy of the project, and beside another `policies`. Only a changed `policies` setting wins."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree("project", "copy")
    write_texts(Path("policies"), FIRST)
    assert resolve_policy_folder(Settings(run_dir="project/.sluicegate")) == Path("project/pol")
    assert resolve_policy_folder(Settings(run_dir="copy/.sluicegate")) == Path("copy/pol")
    assert resolve_policy_folder(Settings(run_dir="copy/.sluicegate", policies="chosen")) == Path("chosen")


@pytest.mark.parametrize(
    "command",
    [
        "policy publish",
        "policy check",
        "policy enforce",
        "policy draft --claude-code",
        "agents add a --owner ken",
        "agents list",
        "kafka plan",
    ],
)
def test_no_command_falls_back_to_built_in_policies(
    history: History, command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each takes the remembered folder, and names it when it is gone."""
    history.move()
    assert run(command.split()) == 2
    assert "`pol`" in capsys.readouterr().err


def test_built_in_policies_are_not_published_unnamed(history: History, capsys: pytest.CaptureFixture[str]) -> None:
    """Not even if the run folder has lost its record of the user's policy folder."""
    history.lose_record()
    assert run(["policy", "publish"]) == 2
    assert "policy publish FOLDER" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("file", "text", "part", "advice"),
    [
        ("bundle.yaml", "mode: observe", "the whole policy", "`sluicegate policy enforce`"),
        ("new.yaml", f"mode: observe\n{RULE}", "new.yaml", "`sluicegate policy enforce`"),
        ("bundle.yaml", "classes: { trial: { mode: observe } }", "agents of class trial", "under `classes`"),
    ],
)
def test_observe_mode_causes_a_warning(
    history: History, file: str, text: str, part: str, advice: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The warning says how to enforce the policy. An enforced policy causes no warning."""
    for texts in (FIRST, {**FIRST, file: text}):
        warn_of_observe_mode(Output(as_json=False), Settings(), parse_bundle(texts), history.folder)
    (warning,) = capsys.readouterr().err.splitlines()
    assert f"{part}: it only records and protects nothing yet" in warning
    assert advice in warning


@pytest.mark.parametrize("name", ["long/" * 90, "B\udcfcro"], ids=["long", "latin-1"])
def test_an_unusable_run_folder_is_refused_before_anything_is_made(tmp_path: Path, name: str) -> None:
    """The error names the setting."""
    with pytest.raises(BadInput, match="setting `run_dir`"):
        prepare(Settings(run_dir=tmp_path / name), get_built_in_folder())
    assert list(tmp_path.iterdir()) == []
