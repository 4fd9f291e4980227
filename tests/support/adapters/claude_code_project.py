"""A project folder with Sluicegate's hooks, in which the real Claude Code runs."""

from __future__ import annotations

import json
import secrets
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from sluicegate.api.calls.lifecycle import Calls
from sluicegate.api.catalogue import get_catalogue
from sluicegate.api.operations import RequestContext
from sluicegate.coding_agents.claude_code import hooks
from sluicegate.coding_agents.claude_code.hook_models import ToolEvent
from sluicegate.coding_agents.claude_code.hook_script import CONTEXT_SWITCHES
from sluicegate.coding_agents.claude_code.install import PATH
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common.hooks import choose_topic, hash_call, name_series
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.streams.keys.folder import load_agent_signer
from tests.support.adapters.claude_code import ScriptedModel, Step, Use, claude
from tests.support.fixtures.api import HELD, POLICIES, REDACTED, ApiTenant

ALLOWED = "--allowedTools=Bash,Write,Edit,Read,Grep,Glob,NotebookEdit,mcp__hooked"
MANAGED = '--managed-settings={"permissions":{"deny":["WebFetch"]}}'
"""With this option, Claude Code treats a user's mods as it does in an organisation."""


def bash(command: str) -> Use:
    return "Bash", {"command": command}


def derive_job_id(
    site: ApiTenant, event: dict[str, Any], workspace: str = "", number: int = 1, tags: tuple[str, ...] = ()
) -> str:
    """Compute the id that the hooks give to a call's job, as somebody who has the agent's key can."""
    signer, use = load_agent_signer(site.settings, "bot", first_salts=True), ToolEvent(**event)
    jobs: Any = SimpleNamespace(agent_id="bot", hash_privately=lambda text: signer.salt(f"hash of {text}").hex())
    catalogue, unused = get_catalogue(parse_bundle(read_folder(POLICIES)).published), cast(Any, None)
    headers = {"sluicegate-workspace": workspace}
    ctx = RequestContext(jobs, Calls(jobs), unused, unused, catalogue, unused, "", "", 0, headers)
    call = hooks.build_call(ctx, use)
    call = call._replace(risk_tags=[*call.risk_tags, *tags])
    call_hash = hash_call(ctx, call, choose_topic(ctx, use.tool_name), use.tool_input)
    return f"{name_series(ctx, call, call_hash)}{number:06}"


class Project:
    """A folder with the hooks. ``write`` is a call that needs a person, who finds it by ``mark``."""

    def __init__(self, api_tenant: ApiTenant, folder: Path) -> None:
        self.site, self.folder, self.mark = api_tenant, folder, secrets.token_hex(6)
        self.file, self.session = folder / self.mark, self.mark
        self.write: Use = ("Write", {"file_path": str(self.file), "content": "the model's"})
        self.result: Any = None
        (folder / "card").write_text(f"card {REDACTED} end")
        (folder / "key").write_text(f"key {HELD} end")

    def run(self, *steps: Step, flags: str = f"go {ALLOWED}", **variables: str) -> ScriptedModel:
        model, self.result = claude(self.folder, self.site.environment | variables, *steps, flags=flags)
        self.session = next(self.folder.glob("home/.claude/projects/*/*.jsonl")).stem
        return model

    def turn_mod_off(self) -> None:
        """Leave only the hooks, as in an organisation that allows no mods, and turn the context off as users must."""
        file = self.folder / "home/.claude/settings.json"
        settings = json.loads(file.read_text()) | {"enabledPlugins": {"sluicegate@skills-dir": False}}
        file.write_text(json.dumps(settings | {"env": dict.fromkeys(CONTEXT_SWITCHES, "1")}))

    def defer(self, *steps: Step) -> ScriptedModel:
        return self.run(*steps, flags=f"{'go' if steps else '--continue'} {ALLOWED}", SLUICEGATE_DEFER="1")

    def decide(self, *, approve: bool = True, **more: Any) -> str:
        """Returns the job's id when the agent API knows the verdict."""
        job_id = self.site.request(self.mark).job_id
        (self.site.approve if approve else self.site.deny)(self.mark, **more)
        self.site.http.get(f"/v1/jobs/{job_id}")
        return job_id

    def event(self, use: Use, claim: str = "first") -> dict[str, Any]:
        call = {"tool_name": use[0], "tool_input": use[1], "tool_use_id": f"{self.mark}-{claim}"}
        return {"session_id": self.session, "cwd": str(self.folder), **call}

    def job(self, use: Use, number: int = 1, tags: tuple[str, ...] = ()) -> Any:
        job_id = derive_job_id(self.site, self.event(use), str(self.folder), number, tags)
        return self.site.http.get(f"/v1/jobs/{job_id}?wait_sec=0").json()

    def hook(self, name: str, use: Use, claim: str = "first", headers: Any = (), **more: Any) -> Any:
        """Call a hook as Claude Code does. Return the response with `hookSpecificOutput` merged into its top level."""
        headers = {"Sluicegate-Wait-Sec": "0", "Sluicegate-Workspace": str(self.folder), **dict(headers)}
        answer = self.site.http.post(PATH + name, json=self.event(use, claim) | more, headers=headers)
        assert answer.status_code == 200, answer.text
        return answer.json() | answer.json().get("hookSpecificOutput", {})


@pytest.fixture
def project(api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.chdir(tmp_path)
    for name, value in api_tenant.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(config := tmp_path / "home/.claude"))
    assert main(["install", "--wait=0"]) == 0
    assert api_tenant.token not in "".join(file.read_text() for file in config.rglob("*") if file.is_file())
    return Project(api_tenant, tmp_path)
