"""Where a call comes from, as the agent's adapter reports it. An intent has this, encrypted like its payload."""

from __future__ import annotations

from typing import Final

import msgspec

MORE_FOLDERS_MAX: Final = 64
"""How many further folders a workspace can have. Any others count as outside."""

HOOK_FILES_MAX: Final = 16
"""How many paths `Session.hook_files` can have. Any others are ignored."""

SHORTENED: Final = "[…] "
"""The start of a user's request of which only the end was kept."""


class Session(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The setting of a call. Each field is a claim, and counts only where `actions.yaml` says so.

    Attributes:
        request: What the user has asked for, in their own words. Never put in what a model or a stranger wrote.
        signed_request: The same as a JWT that a front end has signed.
        workspace: The folder that the agent was set up to work in.
        cwd: The folder in which this call runs; by default the workspace.
        run_folders: Run folders of Sluicegate that the call must not reach. The agent API fills this in. It can only
            make a call wait.
        more_folders: Further folders of the workspace, such as git worktrees. The model must not be able to add one.
        hook_files: The real paths of a coding agent's settings that are kept among dotfiles, and the `.git` of their
            repositories. The hooks fill this in. It can only make a call wait.

    Example:
        ```python
        session = Session(request="Write to ann@example.com that I am late")
        agent.submit("job.mail.send", {"to": "ann@example.com", "text": "I am late"}, session=session)
        ```
    """

    request: str = ""
    signed_request: str = ""
    workspace: str | None = None
    cwd: str | None = None
    run_folders: tuple[str, ...] = ()
    more_folders: tuple[str, ...] = ()
    hook_files: tuple[str, ...] = ()
