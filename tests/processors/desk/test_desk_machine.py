"""Whatever people do in whatever order: what must hold of a desk holds. `desk_machine.py` tries, and checks."""

from __future__ import annotations

import pytest
from desk_machine import DeskMachine, machine_settings
from hypothesis.stateful import run_state_machine_as_test


def test_what_must_hold_of_a_desk_holds_in_every_order() -> None:
    """One resolution each, by enough different people; limits, rests, exclusions and clocks hold."""
    run_state_machine_as_test(DeskMachine, settings=machine_settings(25, 30))


@pytest.mark.campaign
def test_the_same_for_long() -> None:
    """A thousand runs of up to 60 steps."""
    run_state_machine_as_test(DeskMachine, settings=machine_settings(1000, 60))
