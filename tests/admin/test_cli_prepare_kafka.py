"""How `sluicegate up` treats the policy that is active when it starts."""

from __future__ import annotations

import itertools
import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.admin.active_policy import load_control_state
from sluicegate.admin.policy_folder import get_built_in_folder, write_texts
from sluicegate.admin.pools import find_pools_without_topic
from sluicegate.admin.prepare import activate_if_new, prepare, read_bundle
from sluicegate.infra.admin import list_agents
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli
from tests.support.effort import pick_cases
from tests.support.fixtures.kafka import RunningBroker

pytestmark = [pytest.mark.kafka, pytest.mark.system]

DENY: Final = 'rules: [{ match: { topics: ["job.export"] }, decision: deny }]\n'
_NUMBERS: Final = itertools.count(1)


@pytest.fixture
def settings(broker: RunningBroker, kafka_dir: Path, tmp_path: Path) -> Settings:
    """A tenant that nobody has made yet, with a run folder of its own."""
    return Settings(
        tenant=f"prepared{next(_NUMBERS)}",
        run_dir=tmp_path / "run",
        bootstrap=broker.bootstrap,
        logins_file=kafka_dir / "logins.json",
    )


def test_a_policy_that_was_published_outlives_a_restart(settings: Settings) -> None:
    """The second start names no folder. The built-in policy is used only if the tenant has none."""
    published = prepare(settings, get_built_in_folder().parent / "observe").activated
    assert (published.previous, published.difference) == (None, [])
    kept = prepare(settings, get_built_in_folder(), prefer="active").activated
    assert (kept.snapshot, kept.command_id) == (published.snapshot, None)
    changed = prepare(
        settings.model_copy(update={"in_flight_max": 5}), get_built_in_folder(), prefer="active"
    ).activated
    assert (changed.snapshot, changed.difference) == (
        published.snapshot,
        ["setting `in_flight_max` from `1000` to `5`", "setting `parked_max` from `4000` to `20`"],
    )
    named = prepare(settings, get_built_in_folder()).activated
    assert named.previous == published.snapshot
    assert "wider: layer `everyday` was removed, with 4 rules" not in named.difference  # it was in observe mode
    assert any(line.startswith("layer") for line in named.difference)


def test_a_kept_policy_has_its_pools_and_agents(settings: Settings, tmp_path: Path) -> None:
    """The policy was published while the tenant ran. The next start creates the pools and agents that it names."""
    mine = tmp_path / "mine"
    shutil.copytree(get_built_in_folder(), mine)
    with (mine / "actions.yaml").open("a") as actions, (mine / "agents.yaml").open("a") as agents:
        actions.write("\n  - { topics: [job.billing.*], pool: billing }\n")
        agents.write('\n  - { id: biller, owner: ken, version: "1", key: { kind: hmac } }\n')
    ready = prepare(settings, get_built_in_folder()).settings
    bundle = read_bundle(ready, mine)
    published = activate_if_new(ready, load_control_state(ready), bundle, mine, OPERATOR)
    assert find_pools_without_topic(ready, bundle) == ["billing"]
    kept = prepare(settings, get_built_in_folder(), prefer="active")
    assert (kept.activated.snapshot, kept.activated.command_id) == (published.snapshot, None)
    assert find_pools_without_topic(ready, bundle) == []
    assert "biller" in list_agents(ready)
    assert load_agent_signer(ready, "biller").key_id == "agent/biller"


@pytest.fixture
def cli(settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Cli:
    """Commands in a project that began with the built-in policies, and has published its folder `pol` since."""
    monkeypatch.chdir(tmp_path)
    for name in ("tenant", "run_dir", "bootstrap", "partitions", "logins_file"):
        monkeypatch.setenv(f"SLUICEGATE_{name.upper()}", str(getattr(settings, name)))
    write_texts(Path("pol"), {"rules.yaml": DENY, "reviewers.yaml": "people: [{ id: ken, name: Ken }]"})
    commands = Cli(capsys)
    assert commands("init").code == commands("policy", "publish", "pol").code == 0
    return commands


def read_active() -> dict[str, Any]:
    active = load_control_state(Settings()).active
    assert active is not None
    return dict(json.loads(active.documents))


def publish_elsewhere(cli: Cli, texts: dict[str, str]) -> None:
    write_texts(Path("other"), {file: json.dumps(body) for file, body in read_active().items()} | texts)
    assert cli("policy", "publish", "other").code == 0


def test_no_start_and_no_unnamed_folder_undoes_a_rule(cli: Cli) -> None:
    """The folder may be unchanged, changed or gone. Only an explicit `--prefer folder` removes the rule."""
    assert "a built-in one" in cli("policy", "publish", "--rollback").err
    publish_elsewhere(cli, {"incident.yaml": DENY})
    stricter = read_active()
    assert cli("init", "--policies", "pol").code == 0
    assert "incident.yaml" in cli("policy", "publish").err
    write_texts(Path("pol"), {"new.yaml": f"mode: observe\n{DENY}"})
    assert cli("init").code == 2
    Path("pol").rename("moved")
    assert cli("init").code == 0
    assert read_active() == stricter
    assert "protects nothing yet" in cli("init", "--policies", "moved", "--prefer", "folder").err
    assert "from moved" in cli("policy", "publish").out
    assert set(read_active()) == {"rules.yaml", "reviewers.yaml", "new.yaml"}


def test_add_and_enforce_publish_only_their_own_change(cli: Cli) -> None:
    """A rule from elsewhere stays, an unfinished edit stays out, and the next start sees no conflict."""
    publish_elsewhere(cli, {"incident.yaml": DENY})
    write_texts(Path("pol"), {"unfinished.yaml": DENY})
    added = cli("agents", "add", "late", "--owner", "ken")
    assert ("pol/agents.yaml" in added.out, "not published: unfinished.yaml\n" in added.err) == (True, True)
    assert cli("policy", "draft", "--claude-code").code == cli("policy", "enforce", "coding").code == 0
    active = read_active()
    drafted = {"actions", "coding", "coding-targets", "own-files"}
    assert {Path(file).stem for file in active} == {"rules", "reviewers", "incident", "agents", *drafted}
    assert (active["agents.yaml"]["agents"][0]["id"], active["coding.yaml"]["mode"]) == ("late", "enforce")
    Path("pol/unfinished.yaml").unlink()
    assert (cli("init").code, read_active()) == (0, active)


def test_agents_can_be_added_at_the_same_time(cli: Cli) -> None:
    """As a script does it. Each command waits for the one before it."""
    command = [sys.executable, "-m", "sluicegate.cli.main", "agents", "add", "--owner", "ken"]
    processes = [subprocess.Popen([*command, name], stdout=subprocess.DEVNULL) for name in "abc"]
    assert [process.wait(120) for process in processes] == [0, 0, 0]
    assert sorted(agent["id"] for agent in read_active()["agents.yaml"]["agents"]) == ["a", "b", "c"]


def test_enforce_keeps_what_others_changed_in_the_same_file(cli: Cli) -> None:
    """It refuses if the user has edited that file too."""
    observed = {"rules.yaml": f"mode: observe\n{DENY}"}
    write_texts(Path("pol"), observed)
    assert "protects nothing yet" in cli("policy", "publish").err
    publish_elsewhere(cli, {"rules.yaml": observed["rules.yaml"].replace("export", "theirs")})
    write_texts(Path("pol"), {"rules.yaml": observed["rules.yaml"].replace("export", "mine")})
    assert "nothing was enforced" in cli("policy", "enforce").err
    assert "observe" in Path("pol/rules.yaml").read_text()
    write_texts(Path("pol"), observed)
    assert cli("policy", "enforce").code == 0
    rules = read_active()["rules.yaml"]
    assert (rules["mode"], rules["rules"][0]["match"]["topics"]) == ("enforce", ["job.theirs"])


def test_a_new_agent_neither_skips_nor_discards_a_sign_off(cli: Cli) -> None:
    """It waits behind a pending proposal, and then needs its own. `publish` says what it proposed or dropped."""
    publish_elsewhere(cli, {"incident.yaml": DENY})
    write_texts(Path("pol"), {"bundle.yaml": "sign_off: { people: 1 }"})
    first, back = cli("policy", "publish", "pol"), cli("policy", "publish", "--rollback")
    proposed = cli("policy", "publish", "pol", "--json").json()["snapshot"]
    assert (first.out.split()[:2], back.out.split()[:2], f"dropped the earlier proposal {proposed}" in back.err) == (
        ["proposed", proposed],
        ["went", "back"],
        True,
    )
    assert f"sign-off {proposed}`; then run this" in cli("agents", "add", "late", "--owner", "ken").err
    assert cli("policy", "sign-off", proposed, "--as", "ken", "--yes").code == 0
    assert cli("agents", "add", "late", "--json").json()["active"] is False
    assert "agents.yaml" not in read_active()
    proposed = cli("init", "--json").json()["awaiting_sign_off"]
    assert cli("policy", "sign-off", proposed, "--as", "ken", "--yes").code == 0
    assert "agents.yaml" in read_active()
    assert cli("policy", "publish", "--rollback").out.startswith("proposed going back to v1:")


@pytest.mark.parametrize("names", pick_cases([(), ("coding",)], ()))
def test_enforce_works_again_after_a_rollback(cli: Cli, names: tuple[str, ...]) -> None:
    """The file still says `enforce` then, but the log is the truth."""
    assert cli("policy", "draft", "--claude-code").code == cli("policy", "publish").code == 0
    assert cli("policy", "enforce").code == cli("policy", "publish", "--rollback").code == 0
    assert read_active()["coding.yaml"]["mode"] == "observe"
    again = cli("policy", "enforce", *names)
    assert (again.code, read_active()["coding.yaml"]["mode"]) == (0, "enforce")
    assert "changed coding.yaml" not in again.err
    assert "mode: observe" in cli("policy", "enforce", *names).err
