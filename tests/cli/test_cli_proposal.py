"""Sign-off: what a person reads first, who must be able to sign, and what is printed when a gate refuses."""

from __future__ import annotations

import pytest
import typer

from sluicegate.admin.commands import REFUSAL_ADVICE
from sluicegate.admin.sign_off import check_can_sign
from sluicegate.cli.output import Output
from sluicegate.cli.policy import activation as policy_activation
from sluicegate.cli.policy.acknowledgements import print_refusals, report_acknowledgements
from sluicegate.cli.policy.proposal import print_proposal
from sluicegate.clients.operator import CommandResult
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.control.terms import SnapshotTerms
from tests.support.worlds.control_log_world import OLGA, REX, ControlLog, persons, snapshot_name

PEOPLE = persons(ken=("boss",), rosa=("boss",), olga=("boss",))
BOSS = SnapshotTerms(sign_off_people=1, sign_off_roles=("boss",), persons=PEOPLE)


def proposed() -> ControlLog:
    """A log in which rex proposes b."""
    log = ControlLog(a=BOSS, b=SnapshotTerms(sign_off_people=2, persons=PEOPLE))
    log.activate("a")
    log.activate("b", signer=REX, settings='{"attempts_max":9}', reason="faster", difference=["nothing changes"])
    return log


def test_a_proposal_is_shown_whole(capsys: pytest.CaptureFixture[str]) -> None:
    """It shows the proposer, the reason, the full digest, the locally computed changes, and who must sign off."""
    log = proposed()
    assert log.state.proposed is not None
    changes = ["wider: rule `x` is gone", "setting `y` from `3` to `9`"]
    print_proposal(Output(as_json=False), log.state, log.state.proposed, changes)
    output = capsys.readouterr().out
    for words in (
        f"{snapshot_name('b')} instead of {snapshot_name('a')}, by operator/rex: faster",
        log.state.proposed.snapshot.digest,
        "wider: rule `x` is gone",
        "setting `y` from `3` to `9`",
        "must sign off: 1 with a role of boss and 2; signed off so far: nobody",
        f"sluicegate policy sign-off {snapshot_name('b')} --as NAME",
    ):
        assert words in output
    assert "nothing changes" not in output


@pytest.mark.parametrize("as_json", [False, True])
def test_nothing_is_signed_unseen(as_json: bool) -> None:
    """Where nobody can type `yes` it takes --yes, and the refusal names the whole digest."""
    log = proposed()
    assert log.state.proposed is not None
    snapshot = log.state.proposed.snapshot
    with pytest.raises(BadInput, match=f"{snapshot.digest}.*--yes"):
        policy_activation._confirm_sign_off(Output(as_json), snapshot)


def make_command_result(**refused: str) -> CommandResult:
    return CommandResult("c", ["0", "1"], [name for name in ("0", "1") if name not in refused], dict(refused), 0.1)


def test_a_refusal_is_printed_and_the_command_fails(capsys: pytest.CaptureFixture[str]) -> None:
    """A command that a gate refused is not reported as applied."""
    out = Output(as_json=False)
    command_result = make_command_result(**{"1": "unknown_key"})
    assert not print_refusals(out, command_result)
    assert "gate `1` refused the command as `unknown_key`" in capsys.readouterr().err
    with pytest.raises(typer.Exit) as ended:
        report_acknowledgements(out, command_result)
    assert ended.value.exit_code == 1
    assert print_refusals(out, make_command_result())
    assert not print_refusals(out, CommandResult("c", ["0"], [], {}, 20.0))


@pytest.mark.parametrize("code", ["stale_previous", "too_many_stops", "unusable_active"])
def test_a_fixable_refusal_comes_with_advice(code: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The user gets the advice as well as the code."""
    print_refusals(Output(as_json=False), make_command_result(**{"0": code}))
    assert REFUSAL_ADVICE[code] in capsys.readouterr().err


def test_a_bundle_that_nobody_could_sign_off_is_not_published() -> None:
    """Signers come from the active bundle and exclude the operator. Roles from the new bundle do not count yet."""
    new = SnapshotTerms(sign_off_people=1, sign_off_roles=("security",), persons=persons(ken=("security",)))
    with pytest.raises(
        BadInput, match=r"1 with a role of security must sign this off.*publish the missing people first"
    ):
        check_can_sign(BOSS, new, "operator/rex", None)
    alone = SnapshotTerms(sign_off_people=1, sign_off_roles=("boss",), persons=persons(olga=("boss",)))
    with pytest.raises(BadInput, match="1 with a role of boss must sign this off"):
        check_can_sign(alone, SnapshotTerms(), OLGA.key_id, None)
    check_can_sign(BOSS, BOSS, OLGA.key_id, None)
    check_can_sign(None, new, OLGA.key_id, None)


def test_a_bundle_that_would_lock_everybody_out_is_not_published() -> None:
    """People without a key cannot sign, and `break_glass` needs somebody with both the role and a key."""
    keyless = SnapshotTerms(sign_off_people=2, persons=persons(ken=()))
    with pytest.raises(BadInput, match=r"`sign_off` asks for 2, .* add their `public_key`"):
        check_can_sign(None, keyless, OLGA.key_id, None)
    with pytest.raises(BadInput, match="nobody with the role `commander` has a key"):
        check_can_sign(None, SnapshotTerms(break_glass_role="commander", persons=PEOPLE), OLGA.key_id, None)
