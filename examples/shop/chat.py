"""The shop's chat server. It knows who is logged in, and signs that together with the user's message."""

from __future__ import annotations

import base64
import re
import shutil
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from sluicegate.adapters import conversation

if TYPE_CHECKING:
    from sluicegate.adapters.langchain import Sluicegate

POLICY: Final = Path(__file__).parent / "policy"
SIGNATURE_LASTS_SEC: Final = 3600


def copy_policy(target: Path, chat_key: Ed25519PrivateKey) -> None:
    """Copy the shop's policy, and make it trust this key of the chat server."""
    bundle = shutil.copytree(POLICY, target) / "bundle.yaml"
    public_key = base64.b64encode(chat_key.public_key().public_bytes_raw()).decode()
    bundle.write_text(re.sub('chat: ".*"', f'chat: "{public_key}"', bundle.read_text()))


def sign_request(key: Ed25519PrivateKey, user: str, message: str, agent_id: str, chat_id: str) -> str:
    """Return a JWT that says that this user has written this message to this agent, in this conversation."""
    claims = {"user": user, "request": message, "aud": agent_id, "sub": chat_id}
    return jwt.encode(claims | {"exp": time.time() + SIGNATURE_LASTS_SEC}, key, algorithm="EdDSA")


class Chat:
    """One conversation between a user who is logged in and an agent.

    Args:
        chat_id: The id of the conversation.
        user: The id of the user.
        agent_id: The agent's id in the policy.
        agent: The LangChain agent.
        gate: The agent's middleware.
        key: The private key for the entry `front_ends` of the policy.
    """

    def __init__(
        self, chat_id: str, user: str, agent_id: str, agent: Any, gate: Sluicegate, key: Ed25519PrivateKey
    ) -> None:
        self._chat_id, self._agent, self._gate, self._key = chat_id, agent, gate, key
        self._user, self._agent_id, self._message = user, agent_id, ""
        self._result: dict[str, Any] = {}

    def say(self, message: str) -> None:
        """Give the agent a message, and let it work until it answers or has to wait for a person."""
        # Sign all that the user has written, because a legal threat in an earlier message still counts.
        self._message = f"{self._message}\n{message}".strip()
        self._invoke({"messages": message})

    def resume(self) -> None:
        """Continue the agent's run. If no person has decided within 30 seconds, the run waits again."""
        self._invoke(self._gate.resume(self._result["__interrupt__"]))

    @property
    def waiting_job_ids(self) -> list[str]:
        """The jobs that the agent waits for."""
        return self._gate.job_ids(self._result.get("__interrupt__", []))

    @property
    def transcript(self) -> list[str]:
        """All messages that the model has read or written. The last one is its answer, unless it is waiting."""
        return [message.text for message in self._result["messages"]]

    def _invoke(self, step: Any) -> None:
        signed = sign_request(self._key, self._user, self._message, self._agent_id, self._chat_id)
        with conversation(self._chat_id, signed_request=signed):
            self._result = self._agent.invoke(step, {"configurable": {"thread_id": self._chat_id}})
