"""The part of `sluicegate setup` that offers Claude Code's sandbox, and keeps confined projects up to date.

Each project is confined separately, because the sandbox can protect only files that exist, and because git must ignore
the sandbox's placeholders.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line


def offer(out: Output, url: str | None, *, is_chosen: bool) -> list[Path]:
    """Print which files confinement would change, or why it cannot work. Return the projects that it would add.

    ``url`` is that of the user's own gate, if it exists. Raises BadInput if the user has chosen confinement, and it
    cannot work on this machine.
    """
    from sluicegate.coding_agents.claude_code import confine, install

    if (problem := confine.find_confinement_problem()) is not None:
        if is_chosen:
            raise BadInput(problem)
        out.say(f"tests and scripts cannot run in a sandbox here: {escape_line(problem, 1000)}")
        return []
    folders = []
    for folder in confine.list_used_projects():
        project = install.find_project(folder)
        if project is None or (project.url == url and not confine.is_confined(project)):
            folders.append(folder)
    if folders:
        out.say("to run tests and scripts in Claude Code's sandbox (--confine), it would also change:")
        files = [file for folder in folders for file in confine.list_changed_files(folder)]
        out.say("\n".join(f"  {escape_line(str(file), 500)}" for file in files))
    return folders


def apply(out: Output, url: str, token: str, added: list[Path]) -> list[str]:
    """Confine the added projects, and give those that are confined already the limits of the active policy.

    Return what went wrong, for each project.
    """
    from sluicegate.coding_agents.claude_code import confine, install

    earlier = [Path(one.folder) for one in install.read_projects() if one.url == url and confine.is_confined(one)]
    folders, problems = [*earlier, *added], []
    if folders:
        try:
            terms = confine.fetch_terms(url, token)
        except BadInput as error:
            return [f"the sandbox was not configured: {error}"]
        for folder in folders:
            try:
                confine.confine_project(terms, folder)
            except (BadInput, OSError) as error:
                problems.append(f"the sandbox of {folder} was not configured: {error}")
        out.say(f"Claude Code's sandbox is configured in {format_count(len(folders) - len(problems), 'project')}")
        if not terms["hosts"]:
            out.say(confine.NO_HOSTS)
    if confine.find_confinement_problem() is None:
        out.say("to run a further project's tests and scripts in a sandbox, run `sluicegate setup --confine` there")
    return problems


def warn_of_missing_projects(out: Output, url: str | None) -> None:
    """Name the confined projects whose folders are gone, because a removal may not find their settings."""
    from sluicegate.coding_agents.claude_code import confine, install

    for project in install.read_projects():
        if project.url == url and confine.is_confined(project) and not Path(project.folder).is_dir():
            out.note(
                f"warning: the confined project {escape_line(project.folder, 500)} no longer exists. If you have moved "
                f"it, its sandbox may stay on. Then delete the added entries in its `{install.LOCAL_SETTINGS}`, "
                "and Sluicegate's lines in its `.git/info/exclude`."
            )


def clean_up_moved_projects() -> None:
    """Take the sandbox out of the moved projects that Claude Code knows, while the record of its settings exists."""
    from sluicegate.coding_agents.claude_code import confine, install

    for folder in confine.list_used_projects():
        with suppress(BadInput, OSError):  # the damaged settings of an unrelated project must not prevent the removal
            install.clean_up_after_move(folder)
