"""A tenant in memory that encrypts, and whose keys can be renewed as `sluicegate keys renew` does."""

from __future__ import annotations

import base64
from typing import Any

from sluicegate.processors.base.control import load_snapshot_terms
from sluicegate.schemas.events import KeysRenewed
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier, Signer
from sluicegate.streams.keys.renewals import build_former_id
from tests.support.releases.released_logs import PublicKeyring
from tests.support.worlds.login_world import FIRST_OPERATOR
from tests.support.worlds.world import CODEC, SERVICES, TENANT, World

NEXT_OPERATOR = Ed25519Signer(ROOT_OPERATOR, b"2" * 32)


class RenewalWorld(World):
    """Its operator is the tenant's first one."""

    operator = FIRST_OPERATOR
    trusted = {ROOT_OPERATOR: Ed25519Verifier(FIRST_OPERATOR.public()), **SERVICES}  # noqa: RUF012
    keys: PublicKeyring

    def __init__(self, files: dict[str, str] | None = None, **settings: Any) -> None:
        self.keys = PublicKeyring([])
        super().__init__(files, sealing=AES_256_GCM, **settings)

    def write_renewal(self, signer: Signer, next_key: Ed25519Signer = NEXT_OPERATOR) -> str | None:
        """Write the record of the first renewal. Return the code of its refusal, or None."""
        public = base64.b64encode(next_key.public()).decode()
        event = KeysRenewed(command_id=self.new_id("command"), number=1, operator_key=public, by=ROOT_OPERATOR)
        self.signed(signer, COMMANDS, "everything", event)
        result = self.state().last_result
        assert result is not None
        return result.code

    def replace_key_files(self, operator: Ed25519Signer = NEXT_OPERATOR, master: bytes = b"n" * 32) -> None:
        """Give all processes the master key and the key of the operator that follow the first ones."""
        former = {build_former_id(ROOT_OPERATOR, 1): Ed25519Verifier(FIRST_OPERATOR.public())}
        self.trusted = {**self.trusted, **former, ROOT_OPERATOR: Ed25519Verifier(operator.public())}
        self.former_masters, self.master, self.operator = self.former_masters or (self.master,), master, operator
        self.fold, self._states = ControlFold(CODEC, TENANT, dict(self.trusted), load_snapshot_terms), {}

    def renew(self) -> None:
        self.replace_key_files()
        assert self.write_renewal(FIRST_OPERATOR) is None
