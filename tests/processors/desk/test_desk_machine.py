"""The desk's invariants hold for any order of reviewers' actions. `desk_machine.py` generates and checks them."""

from __future__ import annotations

import pytest
from hypothesis.stateful import run_state_machine_as_test

from tests.support.worlds.desk_machine import DeskMachine, machine_settings


@pytest.mark.slow
def test_the_desks_invariants_hold_in_every_order() -> None:
    """Each request is resolved once, by enough different people. Limits, cooldowns, exclusions and deadlines hold."""
    run_state_machine_as_test(DeskMachine, settings=machine_settings(25, 30))


@pytest.mark.campaign
def test_the_desks_invariants_hold_in_long_runs() -> None:
    """A thousand runs of up to 60 steps."""
    run_state_machine_as_test(DeskMachine, settings=machine_settings(1000, 60))
