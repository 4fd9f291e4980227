"""The shell functions that the scripts of all coding agents share.

`find_hook_files` protects the hooks of a user who keeps their settings in a repository of dotfiles. The gate knows
`~/.claude/settings.json` by its name, but cannot see that this is a link to `~/dotfiles/claude.json`, from which
`git stash` would remove the hooks. So each call reports the real paths, for `Session.hook_files`. It reports those of
all agents, because one agent could remove the hooks of another.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final

FUNCTIONS: Final = r"""
# Keeps curl from sending the token to a proxy, if the URL in the argument is one of this machine.
bypass_proxy_if_local() {
  host=${1#*://} && host=${host%%/*} && host=${host%:*}
  case $1 in [Hh][Tt][Tt][Pp]:* | *://\[::1\]*) host=localhost ;; esac  # only a gate on this machine can be without TLS
  case $host in
    localhost | *.localhost) export no_proxy='*' ;;
    *[!0-9.]*) ;;
    127.* | 0.0.0.0) export no_proxy='*' ;;
  esac
}

# Is this path behind a symlink, or in a repository? Folders above the home folder do not count.
is_in_dotfiles() {
  part=$1
  while [ -e "$part" ]; do
    { [ -f "$part/.git" ] || [ -e "$part/.git/config" ]; } && return 0
    [ "$part" -ef "$HOME" ] && return 1
    [ -L "$part" ] && return 0
    case $part in */*) part=${part%/*} ;; *) break ;; esac
  done
  return 1
}

# Sets `hook_files` to the real paths of such files with hooks, and to the `.git` of their repositories, as
# percent-encoded lines. The arguments are further files. Without any such file, this starts no process.
find_hook_files() {
  claude=${CLAUDE_CONFIG_DIR:-$HOME/.claude} gemini=${GEMINI_CLI_HOME:-$HOME}/.gemini
  copilot=${COPILOT_HOME:-$HOME/.copilot} hook_files=
  for hook_file in "$claude/settings.json" "$claude/hooks/sluicegate.sh" "$claude/skills/sluicegate" \
    "${CODEX_HOME:-$HOME/.codex}/config.toml" "$gemini/settings.json" "$gemini/extensions/sluicegate" \
    "$copilot/hooks/sluicegate.json" "$copilot/settings.json" "$copilot/config.json" \
    "${XDG_CONFIG_HOME:-$HOME/.config}/opencode/plugins/sluicegate.js" "$HOME/.config/sluicegate"; do
    is_in_dotfiles "$hook_file" && set -- "$@" "$hook_file"
  done
  [ $# = 0 ] && return
  hook_files=$(readlink -f -- "$@" | while IFS= read -r part; do
    printf '%s\n' "$part"
    # A repository in the home folder is left out, because every project would count as a part of it.
    until [ -z "$part" ] || [ "$part" -ef "$HOME" ]; do
      { [ -f "$part/.git" ] || [ -e "$part/.git/config" ]; } && printf '%s\n' "$part/.git" && break
      case $part in */*) part=${part%/*} ;; *) break ;; esac
    done
  done | LC_ALL=C sort -u | od -An -v -tx1 | tr -s ' \n' '%%')
  hook_files=${hook_files%\%}
}
"""
_SEARCH_SEC_MAX: Final = 30


def find_hook_files(*more_files: Path) -> str:
    """Return the header `Sluicegate-Hook-Files` as a script would send it now. Raises OSError."""
    script = f'PATH=/usr/bin:/bin:$PATH{FUNCTIONS}find_hook_files "$@"; printf %s "$hook_files"'
    command = ["/bin/sh", "-c", script, "sh", *map(os.fspath, more_files)]
    return subprocess.check_output(command, text=True, timeout=_SEARCH_SEC_MAX)
