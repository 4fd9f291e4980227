"""The command `sluicegate dev`, which is `up` with defaults for one developer.

It starts the same services with the same code. It adds a first policy, a token that adapters find, a login, and a
watcher for the policy folder. `sluicegate/admin/development.py` has those parts.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from typer import Option

from sluicegate.admin.policy_folder import is_built_in, resolve_policy_folder
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.background import write_ready_document
from sluicegate.cli.operate.up import describe_ready, hold_tenant, report_changes, run_services
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.prepare import PreparedTenant
    from sluicegate.cli.operate.upkeep import Upkeep
    from sluicegate.infra.supervisor import Supervisor

WATCH_SEC: Final = 0.5
RETRY_SEC: Final = 5.0


def dev(
    policies: Annotated[str, Option(metavar="FOLDER", help="The policy folder. By default it is `policies`.")] = "",
    as_json: JsonOption = False,
) -> None:
    """Start Sluicegate for your own agent in this folder, and open the web UI.

    In a new project, the command writes a short policy in which every call waits for you. An agent that runs in this
    folder needs no URL and no token. Changes to the policy files apply when you save them, but a change that may allow
    more waits for your click in the web UI.

    Only here can you confirm the jobs that your own agent runs. The log records that as a confirmation, and not as an
    approval. For a team, use `sluicegate up`, which ends this exception for good.

    Example:
        sluicegate dev
    """
    from sluicegate.admin.development import begin_development, check_can_develop
    from sluicegate.admin.partitions import choose_partitions
    from sluicegate.admin.prepare import check_run_dir, prepare

    out, settings = Output(as_json), load_settings()
    check_run_dir(settings)
    check_can_develop(settings)
    folder = resolve_policy_folder(settings, policies)
    folder = settings.policies if is_built_in(folder) else folder
    with hold_tenant(out, settings):
        developer = begin_development(settings, folder, out)
        # The folder may have changed since the last run, so the watcher decides whether to publish it.
        prepared = prepare(choose_partitions(settings, None, out), folder, prefer="active", out=out)
        run_services(out, prepared, {}, OPERATOR, partial(_attend, out, prepared, folder, developer))


def _attend(
    out: Output, prepared: PreparedTenant, folder: Path, developer: str, supervisor: Supervisor, upkeep: Upkeep
) -> None:
    """Let the developer and their agent in, and then watch the policy folder until interrupted."""
    from sluicegate.admin.development import FolderWatcher, provide_agent_access
    from sluicegate.web.login_link import create_login_link

    settings = prepared.settings
    provide_agent_access(settings, prepared.bundle, out)
    document = describe_ready(out, prepared, supervisor)
    write_ready_document(settings.run_dir, document)
    link = f"{create_login_link(settings, developer)}#continue"
    out.say("ready: your agent finds Sluicegate by itself if it runs in this folder")
    out.say(f"web UI: {link}")
    out.say(f"that link works once; `sluicegate reviewers login {developer}` prints another")
    out.print_json({**document, "login": link})
    threading.Thread(target=_open_browser, args=(link,), daemon=True).start()
    watcher, statuses = FolderWatcher(settings, folder, f"{document['page']}/project", out), dict[str, str]()
    while True:
        time.sleep(WATCH_SEC)
        upkeep.run_once()
        report_changes(out, supervisor, statuses)
        try:
            watcher.run_once()
        except (SluicegateError, OSError) as error:
            out.note(f"error: {escape_line(str(error), 600)}; trying again in {RETRY_SEC:g} s")
            time.sleep(RETRY_SEC)


def _open_browser(url: str) -> None:
    """Open a page, unless there is no screen: Python would then start a text browser in this terminal."""
    import webbrowser

    if sys.platform == "darwin" or any(map(os.environ.get, ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"))):
        with suppress(webbrowser.Error, OSError):
            webbrowser.open(url)
