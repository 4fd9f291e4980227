"""Start everything that the shop needs: a database, a mail server, Sluicegate and the worker."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from shop import database
from shop.agent import TOOLS, build_agent
from shop.chat import Chat, copy_policy
from shop.mail_server import run_mail_server
from shop.scenes import Scene
from shop.scripted_model import ScriptedModel
from shop.worker import build_credentials, register
from sluicegate import Settings, Worker
from sluicegate.adapters.langchain import Sluicegate
from sluicegate.schemas.errors import Unavailable

COMMAND: Final = (sys.executable, "-m", "sluicegate")
WAIT_SEC: Final = 120


@dataclass
class Shop:
    """A running shop, with all its data in ``folder``."""

    folder: Path
    settings: Settings
    chat_key: Ed25519PrivateKey
    gates: dict[str, Sluicegate]

    def play(self, scene: Scene) -> Chat:
        """Open a scene's conversation, and return it when the agent has answered or waits for a person."""
        gate = self.gates[scene.agent]
        agent = build_agent(scene.agent, ScriptedModel(rounds=scene.rounds), gate)
        chat = Chat(scene.name, scene.user, scene.agent, agent, gate, self.chat_key)
        chat.say(scene.message)
        return chat


def run_command(folder: Path, *arguments: str) -> str:
    """Run a `sluicegate` command in the shop's folder, and return its output. Raises Unavailable if it fails."""
    done = subprocess.run(
        [*COMMAND, *arguments], cwd=folder, capture_output=True, text=True, timeout=WAIT_SEC, check=False
    )
    if done.returncode:
        raise Unavailable(f"`sluicegate {' '.join(arguments)}` has failed: {done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def open_shop(folder: Path) -> Iterator[Shop]:
    """Run the shop in an empty folder until the block ends. Raises Unavailable if Sluicegate does not start."""
    database.create(folder / "shop.db")
    chat_key = Ed25519PrivateKey.generate()
    copy_policy(folder / "policy", chat_key)
    with ExitStack() as stack:
        smtp_port = stack.enter_context(run_mail_server(folder / "mail"))
        settings = stack.enter_context(_run_sluicegate(folder))
        worker = Worker(settings, credentials=build_credentials(folder / "shop.db", smtp_port))
        register(worker)
        worker.start()
        stack.callback(worker.stop)
        gates = {}
        for agent in TOOLS:
            access = json.loads(run_command(folder, "agents", "token", agent, "--json"))
            gates[agent] = Sluicegate("shop", url=access["url"], token=access["token"])
        yield Shop(folder, settings, chat_key, gates)


@contextmanager
def _run_sluicegate(folder: Path) -> Iterator[Settings]:
    command = [*COMMAND, "up", "--policies", "policy", "--json"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            if not process.stdout.readline():
                raise Unavailable("`sluicegate up` has ended before it was ready; its errors are shown above")
            yield Settings(run_dir=folder / ".sluicegate")
        finally:
            process.terminate()
            process.wait(WAIT_SEC)
