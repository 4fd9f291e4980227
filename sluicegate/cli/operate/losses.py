"""Tell the operator that the tenant is paused because its log has lost records, and how to continue."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.cli.output import Output
    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.settings import Settings

JOBS_SHOWN: Final = 20


def warn_of_loss(out: Output, settings: Settings, loss: Loss | None) -> None:
    """Print the loss and the jobs that may have run, unless there is no loss or the tenant was resumed since."""
    if loss is None or loss.is_resumed:
        return
    from sluicegate.streams.losses.check import HOW_TO_CONTINUE, describe_loss
    from sluicegate.streams.losses.evidence import FOLDER, get_evidence_folder
    from sluicegate.streams.losses.lost_grants import STATE_PREFIX

    out.note(f"warning: {describe_loss(loss)}")
    folder = get_evidence_folder(settings, loss)
    if files := sorted(folder.glob("jobs.*.txt"), reverse=True):
        lines = [line for file in files for line in file.read_text("utf-8").splitlines()]
        jobs = sorted({line.rsplit(STATE_PREFIX, 1)[0]: line for line in lines}.values())  # lists overlap
        out.note(f"{format_count(len(jobs), 'job')} may have run; the list and the evidence are in {folder}")
        for job in jobs[:JOBS_SHOWN]:
            out.note(f"  {escape_line(job, 700)}")
    else:
        out.note(f"this folder has no list of the jobs that may have run; see `{FOLDER}/` of each gate and projector")
    out.note("a job whose records were all lost and that is not listed runs again if its agent retries it")
    out.note(HOW_TO_CONTINUE)


def list_and_warn(out: Output, settings: Settings) -> None:
    """After an operator's own report of a loss, list the jobs that were open at the gates of this run folder."""
    from sluicegate.admin.active_policy import load_control_state

    loss = load_control_state(settings).loss
    if loss is not None and settings.enrolment is None:  # an enrolled operator does not have the gate's login
        from sluicegate.processors.lost_jobs import list_open_jobs

        list_open_jobs(settings, loss)
    warn_of_loss(out, settings, loss)
