"""Find the files with a secret's name in a checkout, and ask git about them.

The installer, `sluicegate status` and `mod.js` must agree on these files. If they did not, the mod could refuse a
command that no installation makes possible again. The mod cannot wait for Python before each command, so the search
consists of two shell scripts, which the installer also copies into the mod. Both run outside the sandbox, in folders
that a confined script can write to.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sluicegate.schemas.errors import BadInput

SEARCH_SEC_MAX: Final = 60

FIND_FILES: Final = r"""
count=$# depth=1 deepest='./*' closed="-type d -user $(id -u) ! -perm -500"
for pattern; do
  rest=$pattern level='./*' parts=1
  while [ "$rest" != "${rest#*/}" ]; do rest=${rest#*/} level=$level/* parts=$((parts + 1)); done
  [ $parts -le $depth ] || depth=$parts deepest=$level
  set -- "$@" -o -ipath "./$pattern" ! -path "$level/*"  # in `find`, a wildcard also matches slashes
done
shift $((count + 1))
list='find "$1" $2 -exec printf "%s/\0" \{\} + -o ! -type d -print0'
find -L . -maxdepth $depth \( -name .git -o -name node_modules \) -prune -o \
  \( "$@" \) -prune \( ! -type d -print0 -o -name .env -exec test -f {}/pyvenv.cfg \; -o \
    -exec sh -c "$list" sh {} "$closed" \; \) -o \
  $closed ! -path "$deepest" -exec printf '%s/\0' {} + 2>/dev/null
printf done
"""
"""Takes patterns. Prints each file that matches or is in a folder that matches, with a NUL after it, and then `done`.

A folder that the user owns but cannot list is printed with a final slash. A virtual environment that is named `.env`
is skipped.
"""

LOOK_UP_IN_GIT: Final = r"""
export GIT_ALLOW_PROTOCOL=none GIT_NO_LAZY_FETCH=1
ask() { git -C "${file%/*}" -c core.fsmonitor=false -c core.hooksPath=/dev/null "$@" 2>/dev/null; }
has_hash() { [ -n "$2" ] && case $1 in *" $2 "*) true ;; *) false ;; esac; }
look_up() {
  [ -f "$file" ] && [ -r "$file" ] || { echo new; return; }
  entry=$(ask ls-files --stage -- ":(literal)${file##*/}") hash=$(ask hash-object --stdin <"$file")
  has_hash "$entry" "$hash" && { echo committed; return; }
  plain=$(tr -d '\r' <"$file" | ask hash-object --stdin)  # git may have added carriage returns at the checkout
  has_hash "$entry" "$plain" && { echo committed; return; }
  [ -n "$hash" ] && [ -n "$plain" ] && {
    ask ls-files --stage -- :/ | cut -f 1
    ask rev-parse --quiet --verify "@{upstream}:./${file##*/}"
  } | grep -qF -e "$hash" -e "$plain" && echo known || echo new
}
for file; do look_up; done
"""
"""Takes full paths of files. Prints a word for each, according to the repository or submodule that the file is in.

The word is `committed` if git's index has this file with this content. It is `known` if the index has the content under
another name, or if an unfinished `git pull` has brought it. Otherwise it is `new`. A script can add any name to an
index, but it cannot know the hash of a file that is hidden from it. The options keep git from running any program that
a repository names.
"""


def _run(script: str, folder: Path, arguments: Sequence[str]) -> str:
    # A script may have planted its own `git` in a folder on the user's PATH.
    variables = {"PATH": "/usr/bin:/bin", "LC_ALL": "C"}
    command = ["/bin/sh", "-c", script, "sh", *arguments]
    try:
        done = subprocess.run(
            command, cwd=folder, env=variables, capture_output=True, timeout=SEARCH_SEC_MAX, check=True
        )
    except subprocess.SubprocessError:
        raise BadInput(
            f"the search for secrets in `{folder}` has not finished; look for a stalled mount or a huge linked folder"
        ) from None
    return os.fsdecode(done.stdout)


def find_secret_names(folder: Path, patterns: Sequence[str]) -> list[str]:
    """Return the relative names that `FIND_FILES` prints. Raises BadInput if it does not finish, or OSError."""
    return sorted(name.removeprefix("./") for name in _run(FIND_FILES, folder, patterns).split("\0")[:-1])


def list_tracked(folder: Path) -> list[str]:
    """Return the names in git's index, or none if git fails. Raises BadInput if git does not finish, or OSError."""
    # Reading the index runs no program of the repository, except for this monitor.
    return _run("git -c core.fsmonitor=false ls-files -z || true", folder, []).split("\0")[:-1]


def look_up_in_git(folder: Path, names: Sequence[str]) -> dict[str, str]:
    """Return the word of `LOOK_UP_IN_GIT` for each name. Raises BadInput if git does not finish, or OSError."""
    words = _run(LOOK_UP_IN_GIT, folder, [str(folder / name) for name in names]).split()
    return dict(zip(names, words, strict=True))
