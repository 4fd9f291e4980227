"""The Kafka logins of enrolled hosts follow the log, whatever the logins file says."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.admin import enrolment
from sluicegate.admin.active_policy import load_control_state
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.clients.operator import Operator
from sluicegate.infra import admin
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import MemberEnrolled, MemberRevoked
from sluicegate.streams.keys.logins import delete_passwords, list_member_logins, load_logins, resolve_login, save_logins
from tests.support.fixtures.kafka import TenantFactory


def test_init_gives_a_revoked_host_no_rights(tenant: TenantFactory, tmp_path: Path) -> None:
    """Its password is still in the file after a restore, or if it was revoked from another host."""
    shared = tenant([])
    own = shared.model_copy(update={"run_dir": tmp_path, "bootstrap": shared.servers})
    save_logins(own.logins_path, load_logins(shared.logins_path))
    settings = prepare(own, get_built_in_folder()).settings
    state = load_control_state(settings)
    stolen, kept = (enrolment.build_enrolment(settings, state, "gate", name, "") for name in ("stolen", "kept"))
    with Operator(settings) as operator:
        for pending_enrolment in (stolen, kept):
            enrolment.add_login(settings, pending_enrolment)
            operator.change_member(MemberEnrolled, **pending_enrolment.event)
        operator.change_member(MemberRevoked, stolen.event["member_id"])
    state = load_control_state(settings)
    with pytest.raises(BadInput, match="sluicegate revoke gate stolen"):  # revoking later would hit the new host
        enrolment.build_enrolment(settings, state, "gate", "stolen", "")
    prepare(settings.model_copy(update={"pools": ("new",)}), get_built_in_folder())
    client = admin.connect_admin(settings)
    assert not admin._fetch_bindings(client, [resolve_login(settings, stolen.login)])
    assert any(
        binding.name.endswith("grants.new")
        for binding in admin._fetch_bindings(client, [resolve_login(settings, kept.login)])
    )
    assert list_member_logins(settings) == [kept.login]
    delete_passwords(settings, [resolve_login(settings, kept.login)])  # as in a backup from before its enrolment
    prepare(settings.model_copy(update={"pools": ("newer",)}), get_built_in_folder())
    rights = admin._fetch_bindings(client, [resolve_login(settings, kept.login)])
    assert any(binding.name.endswith("grants.newer") for binding in rights)
