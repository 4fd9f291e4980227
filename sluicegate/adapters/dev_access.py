"""Find the agent API and the agent's token that `sluicegate dev` has left in a project's run folder.

An adapter looks here only if it was given neither a URL nor a token. It finds nothing but an agent's token, with which
nobody can confirm a job or change the policy.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from sluicegate.outbound.endpoint import is_loopback, parse_url

ACCESS_FILE: Final = "dev/agent"
"""The file in the run folder. Its two lines are the URL and the token."""


def find_dev_access() -> tuple[str, str] | None:
    """Return the URL and the token of the project that contains the working folder; None if there is none."""
    try:
        named, here = os.environ.get("SLUICEGATE_RUN_DIR"), Path.cwd()
    except OSError:  # the working folder was deleted
        return None
    for run_dir in [Path(named)] if named else [folder / ".sluicegate" for folder in (here, *here.parents)]:
        try:
            with (run_dir / ACCESS_FILE).open() as file:
                # Another user could put a file into a shared folder such as /tmp, and would then decide our calls.
                is_own = not hasattr(os, "getuid") or os.fstat(file.fileno()).st_uid == os.getuid()
                url, token = file.read(1_000).split()
        except (OSError, ValueError):
            if os.path.isdir(run_dir):  # noqa: PTH112  # it never raises
                return None  # this project's own tenant is not one of `dev`, and an outer project's is the wrong one
            continue
        address = parse_url(url)
        return (url, token) if is_own and address is not None and is_loopback(address.hostname or "") else None
    return None
