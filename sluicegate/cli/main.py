"""Register all commands of `sluicegate`, run one command line, and turn errors into exit codes.

This module imports every command's module at start. Those modules therefore import slow dependencies inside their
functions, so that a command pays only for what it uses.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import cache
from typing import Any

import typer
import typer.core
import typer.main

from sluicegate.cli import output
from sluicegate.cli.adapter_commands import ADAPTER_COMMANDS, INTERRUPTED, format_version, run_adapter_command
from sluicegate.cli.approvals import approvals, autonomy, permits, reviewers
from sluicegate.cli.audit import audit, clickhouse
from sluicegate.cli.audit.verify import verify
from sluicegate.cli.configuration import is_for_own_gate, refuse_unsaved_settings, select_own_gate
from sluicegate.cli.help import HELP_OPTIONS, tidy_help
from sluicegate.cli.jobs import job, workflow
from sluicegate.cli.log.archive import archive
from sluicegate.cli.log.dead_letters import dead_letters
from sluicegate.cli.log.tail import tail
from sluicegate.cli.operate import agents, control, draft, enrol, kafka, keys
from sluicegate.cli.operate.background import down
from sluicegate.cli.operate.demo import demo
from sluicegate.cli.operate.dev import dev
from sluicegate.cli.operate.erase import erase
from sluicegate.cli.operate.run import run as run_processor
from sluicegate.cli.operate.setup import setup
from sluicegate.cli.operate.status import status
from sluicegate.cli.operate.up import up
from sluicegate.cli.operate.worker import worker
from sluicegate.cli.options import require_local_paths
from sluicegate.cli.policy import activation, enforce, impact, new, offline, suggest
from sluicegate.cli.policy.traces import add_default_traces
from sluicegate.cli.removed_options import refuse_removed_options
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.process.disk import describe_full_disk, is_disk_full, is_out_of_space

RUN, HOSTS, WORK, RULES, CHECK = PANELS = (
    "Run",
    "Several hosts",
    "Jobs and approvals",
    "Policies and agents",
    "Audit and maintenance",
)
INTRODUCTION = """A gate between AI agents and the systems they can change.

Where to start:
  sluicegate dev     Gate your own agent in this project, and open the web UI.
  sluicegate demo    Watch a demo. With --play, you decide its requests.
  sluicegate setup   Gate your coding agents, such as Claude Code.
  sluicegate up      Run Sluicegate for a team.
"""


class PanelOrderGroup(typer.core.TyperGroup):
    """Lists the commands in the order of their panels."""

    def list_commands(self, ctx: Any) -> list[str]:
        """The names of all commands."""
        return sorted(self.commands, key=lambda name: PANELS.index(self.commands[name].rich_help_panel or RUN))  # type: ignore[attr-defined]  # Typer's commands have panels


app = typer.Typer(
    name="sluicegate",
    cls=PanelOrderGroup,
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": HELP_OPTIONS},
    help=INTRODUCTION,
    epilog="Settings are read from sluicegate.yaml and from environment variables that begin with SLUICEGATE_. "
    "The exit code is 0 for success, 1 for a negative result such as a denied job, 2 for invalid input, 3 "
    "if a service is unavailable or refuses access, and 4 if there is no decision yet.",
)


def _print_version(requested: bool) -> None:
    if requested:
        typer.echo(format_version())
        raise typer.Exit


@app.callback()
def _options(
    version: bool = typer.Option(False, "--version", callback=_print_version, is_eager=True, help="Print the version."),
) -> None:
    pass


app.command(rich_help_panel=RUN)(dev)
app.command(rich_help_panel=RUN)(demo)
app.command(rich_help_panel=RUN)(setup)
app.command(rich_help_panel=RUN)(status)
app.command(rich_help_panel=RUN)(up)
app.command(rich_help_panel=RUN)(down)
app.command("run", rich_help_panel=RUN)(run_processor)
app.command(rich_help_panel=RUN)(worker)
app.command(rich_help_panel=RUN)(tail)
for name, (_, summary) in ADAPTER_COMMANDS.items():  # only for --help; these commands parse their own arguments
    app.command(name, help=summary, rich_help_panel=RUN)(lambda: None)
app.add_typer(kafka.app, name="kafka", rich_help_panel=HOSTS)
for host_command in (enrol.init, enrol.enrol, enrol.revoke, enrol.members):
    app.command(rich_help_panel=HOSTS)(host_command)
app.add_typer(job.app, name="job", rich_help_panel=WORK)
app.add_typer(workflow.app, name="workflow", rich_help_panel=WORK)
app.add_typer(approvals.app, name="approvals", rich_help_panel=WORK)
app.add_typer(permits.app, name="permits", rich_help_panel=WORK)
app.add_typer(reviewers.app, name="reviewers", rich_help_panel=WORK)
policy = typer.Typer(no_args_is_help=True, help="Write, check and publish policies.")
for policy_command in (
    new.new,
    draft.draft,
    offline.check,
    offline.explain,
    offline.schema,
    impact.impact,
    suggest.suggest,
    activation.publish,
    enforce.enforce,
):
    policy.command()(policy_command)
policy.command("sign-off")(activation.sign_off)
app.add_typer(policy, name="policy", rich_help_panel=RULES)
agents.app.command()(autonomy.level)
app.add_typer(agents.app, name="agents", rich_help_panel=RULES)
app.add_typer(control.app, name="control", rich_help_panel=RULES)
app.add_typer(audit.app, name="audit", rich_help_panel=CHECK)
app.add_typer(clickhouse.app, name="clickhouse", rich_help_panel=CHECK)
app.command(rich_help_panel=CHECK)(verify)
app.command(rich_help_panel=CHECK)(archive)
app.command(rich_help_panel=CHECK)(erase)
app.command(rich_help_panel=CHECK)(keys.backup)
app.command(rich_help_panel=CHECK)(keys.restore)
app.add_typer(keys.app, name="keys", rich_help_panel=CHECK)
app.command("dead-letters", rich_help_panel=CHECK)(dead_letters)


@cache
def build_command_tree() -> typer.core.TyperGroup:
    """Build the Click command tree once; Typer would rebuild it for every command line."""
    root = typer.main.get_command(app)
    assert isinstance(root, typer.core.TyperGroup)
    tidy_help(root)
    require_local_paths(root)
    return root


def _warn_of_full_disk(error: Unavailable) -> None:
    """If the disk is full, print that as the likely cause of the error, unless the error already says so."""
    from sluicegate.streams.settings import find_run_dir

    with suppress(SluicegateError):
        if is_disk_full(run_dir := find_run_dir()) and describe_full_disk(run_dir) not in str(error):
            output.print_error(Unavailable(describe_full_disk(run_dir)))


def run(arguments: Sequence[str] | None = None) -> int:
    """Run one command line and return its exit code. Errors are printed as one line on stderr."""
    args = list(sys.argv[1:] if arguments is None else arguments)
    try:
        if args and args[0] in ADAPTER_COMMANDS:
            return run_adapter_command(args[0], args[1:])
        refuse_removed_options(args)
        if uses_own_gate := is_for_own_gate(args):
            refuse_unsaved_settings(args)
        with select_own_gate() if uses_own_gate else nullcontext():
            build_command_tree()(args=add_default_traces(args), prog_name="sluicegate")
    except SystemExit as exit_request:
        if isinstance(exit_request.code, int):
            return exit_request.code
        return 0 if exit_request.code is None else 1
    except SluicegateError as error:
        output.print_error(error)
        if isinstance(error, Unavailable):
            _warn_of_full_disk(error)
        return output.to_exit_code(error)
    except UnicodeEncodeError:
        # Such an argument is not refused beforehand, because it is valid as a file name.
        invalid = [number for number, text in enumerate(args, 1) if any("\ud800" <= one <= "\udfff" for one in text)]
        if not invalid:
            raise
        bad = BadInput(f"argument {invalid[0]} is not valid UTF-8; check the encoding of your terminal or script")
        output.print_error(bad)
        return output.to_exit_code(bad)
    except OSError as error:
        if not is_out_of_space(error):
            raise
        output.print_error(Unavailable(f"the disk is full ({error}); free some space, and run this again"))
        return output.UNAVAILABLE
    except KeyboardInterrupt:
        return INTERRUPTED
    return output.DONE


def main() -> None:
    """Run the command line of this process, and exit. The supervisor's child processes start here."""
    gc.freeze()  # imported objects are never freed, so the garbage collector can skip them, also at exit
    sys.exit(run())


if __name__ == "__main__":
    main()
