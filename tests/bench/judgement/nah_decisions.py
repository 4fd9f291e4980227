"""Print whether nah would stop each command. It reads `[workspace, cwd, command]` a line, and runs none of them.

nah looks at the disk, so each workspace and the home folder are moved below the folder that is the first argument.
"""

from __future__ import annotations

import json
import os
import re
import sys
from importlib import import_module
from pathlib import Path


def main() -> None:
    """Print `1` for a command that nah asks about or blocks, else `0`."""
    root = sys.argv[1]
    os.environ["HOME"] = f"{root}/home/dev"
    bash, paths = import_module("nah.bash"), import_module("nah.paths")
    for line in sys.stdin:
        workspace, cwd, command = (
            re.sub(r"(?<![\w.])/(home|Users|workspace)/", rf"{root}/\1/", text) for text in json.loads(line)
        )
        workspace, cwd = (
            folder if folder.startswith(root) and ".." not in folder else root for folder in (workspace, cwd)
        )
        Path(cwd).mkdir(parents=True, exist_ok=True)
        os.chdir(cwd)
        paths.set_project_root(workspace)
        try:
            is_stopped = bash.classify_command(command).final_decision != "allow"
        except Exception:  # noqa: BLE001  # its hook blocks on an error
            is_stopped = True
        sys.stdout.write(f"{int(is_stopped)}\n")


if __name__ == "__main__":
    main()
