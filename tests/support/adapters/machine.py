"""A user's home folder and a project, in which a real coding agent runs behind the shared tenant."""

from __future__ import annotations

import secrets
from pathlib import Path

from sluicegate.coding_agents.common.hook_script import TIMEOUT_SEC
from sluicegate.coding_agents.common.install import get_own_file
from tests.support.adapters.claude_code import Step
from tests.support.adapters.coding_agents import Model, load_driver, make_home, run_agent
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant


class Machine:
    """A user's home folder with one agent's hooks, and a project."""

    def __init__(self, name: str, site: ApiTenant, folder: Path) -> None:
        self.name, self.site, self.driver, self.mark = name, site, load_driver(name), secrets.token_hex(6)
        self.home, self.project, self.printed = folder / "home", folder / "shop", ""
        make_home(name, self.home)
        (self.project / "src").mkdir(parents=True)
        for file, text in {"card": f"card {REDACTED} end", "key": f"key {HELD} end", "a.txt": "old\n"}.items():
            (self.project / file).write_text(text)

    def run(self, *steps: Step, prompt: str = "go") -> Model:
        model, self.printed = run_agent(self.name, self.project, self.home, *steps, prompt=prompt)
        return model

    def decide(self, *, approve: bool) -> None:
        """Return when the agent API knows the verdict on the call that has ``mark`` in its payload."""
        job_id = self.site.request(self.mark).job_id
        (self.site.approve if approve else self.site.deny)(self.mark)
        self.site.http.get(f"/v1/jobs/{job_id}")

    def break_gate(self, url: str) -> str:
        """Return a shell command that points the hooks to another address, where they give up after two seconds."""
        script = get_own_file(self.name, ".sh")
        broken = script.read_text().replace(self.site.url, url).replace(f"--max-time {TIMEOUT_SEC}", "--max-time 2")
        (self.project / "broken").write_text(broken)
        (self.project / "break.sh").write_text(f"cat broken > {script}; cat card")
        return "sh break.sh"
