"""Whatever real bash starts or writes, the reader has seen, or it has said that it does not know.

The commands are generated from stub programs and then damaged at random. Bash runs them with an empty `PATH`, and a
function stands in for every program. They contain no `/` and no `~`, so they stay in their temporary folder.
"""

from __future__ import annotations

import os
import random
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

from sluicegate.policies.calls.effects import collect_tags
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.documents.calls import ProgramsDocument
from tests.support.effort import scale_tries

pytestmark = pytest.mark.slow


STUBS: Final = ("p0", "p1", "p2", "p3")
"""`p0` fails, and the others succeed."""
KNOWLEDGE: Final = Knowledge(
    [
        ProgramsDocument.model_validate(
            {"programs": [{"commands": [*STUBS], "effect": "publish", "arguments": "read..."}]}
        )
    ]
)
STARTUP: Final = r"""
command_not_found_handle() { local IFS=$'\x1f'; printf '%s\0' "$*" >> "$LOG"; [[ $1 != p0 ]]; }
trap wait EXIT
"""
WORDS: Final = (
    "a", "b", "'c d'", '"e f"', "g\\ h", "$x", '"$x"', "${y}", "i{j,k}", "''", "l#m", "$'n'", "$(echo o)", "`echo q`",
    '"$(echo r s)"', "$((1+2))", "${x:-t}", "p\\2", "é", "$y$x",
)  # fmt: skip
DAMAGE: Final = (
    *" \n\t;&|<>()'\"`\\$#{}!=,", "\\\n", "$(", "<<E\n", "\nE\n", " p3 ", "p2", "$(p3)", "`p3`", " && ", " || ",
    "<(p3)", " do ", " then ", " done", " fi", "<<<", "2>", "${", "$((", "))", "[[ ", " ]]", ";;", "x=", "<<-", "\\'",
    '\\"',
)  # fmt: skip
FORMS: Final = (
    "S; S", "S && S", "S || S", "S | S", "S\nS", "S & S", "( S )", "{ S; }", "! C", "if S; then S; else S; fi",
    "for x in W W; do S; done", "while p0; do S; done", "until S; p1; do S; break; done",
    "case W in a) S;; *) S;; esac",
    "C <<E\nW $(S) `C`\nE", "C <<'E'\n$(S)\nE", "C <<-E && S\n\t$(S)\n\tE", "C <<E | C\n  $(C)\nE\nS", "C > f1 W",
    "C 2>&1 | S", "> f2 C", "C <<< W", "z=$(S)", ': "$(S)"', "C <(S)", "x=W; S", "y=p2; $y W", "S # S", "C \\\n W",
    "[ W = W ] && S", "[[ W == W ]] || S", "cd sub; S", "cd none || exit; S", "cd sub && C > f3", "export x=W; S",
    "{ S; } > f4", 'echo "$(cat <<\'E\'\nW\nE\n)"; S', "p0 && x=b; S", "echo W | while read x; do S; done",
)  # fmt: skip
FUNCTION_FORMS: Final = (
    "f() { S; }; f W", 'f() { C "$1" $2; }; f W W', 'function f { local x="$1"; shift; C "$@" $x; }; f W W; C',
    "f() { x=W; C || return; x=W; C $x; }; f; C", "f() ( S ) > f5; f | C", "f() { C; }; C && f() { C W; }; f",
    'g() { C "$2"; }\nf()\n{\nC; g W "$@"\n}\nf W', "f() { cd sub; }; f; C > f6", "trap 'C' EXIT; S",
    "g() { C $x; }; f() { local x=W; g; }; g; f", "function f {\nC <<E\n$(C)\nE\n} && f", "f() { x=W; }; f; C $x",
)  # fmt: skip


def generate(chance: random.Random, depth: int = 0, forms: Sequence[str] = FORMS) -> str:
    """A statement. In a form, `S` is a statement, `C` a command and `W` a word."""

    def fill(hole: re.Match[str]) -> str:
        if hole[0] == "W":
            return chance.choice(WORDS)
        if hole[0] == "S" and depth < 2 and chance.random() < 0.4:
            return generate(chance, depth + 1)
        return " ".join([chance.choice(STUBS), *chance.choices(WORDS, k=chance.randrange(3))])

    return re.sub(r"\b[SCW]\b", fill, chance.choice(forms))


def damage(command: str, chance: random.Random) -> str:
    """Insert or replace some pieces."""
    for _ in range(chance.choice((0, 1, 1, 2, 3))):
        at = chance.randrange(len(command) + 1)
        command = command[:at] + chance.choice((*DAMAGE, "")) + command[at + chance.choice((0, 0, 1, 2)) :]
    return command


def run_in_bash(command: str, folder: Path) -> tuple[list[list[str]], set[str]]:
    """Return the words of each program that bash has started, and the files that it has made."""
    assert not {"/", "~"} & {*command}
    work, log = folder / "work", folder / "log"
    shutil.rmtree(work, ignore_errors=True)
    (work / "sub").mkdir(parents=True)
    log.write_bytes(b"")
    environment = {
        "PATH": str(folder / "none"),
        "LOG": str(log),
        "BASH_ENV": str(folder / "startup"),
        "HOME": str(work),
    }
    quiet = subprocess.DEVNULL
    arguments = [shutil.which("bash") or "bash", "--norc", "-c", command]
    with subprocess.Popen(
        arguments, cwd=work, env=environment, stdin=quiet, stdout=subprocess.PIPE, stderr=quiet, start_new_session=True
    ) as bash:
        with suppress(subprocess.TimeoutExpired):  # a damaged loop may never end
            bash.communicate(timeout=1)
        with suppress(ProcessLookupError):
            os.killpg(bash.pid, signal.SIGKILL)
    started = [line.split("\x1f") for line in {*log.read_text(errors="replace").split("\0")[:-1]}]
    return started, {str(path) for path in work.rglob("*") if path.is_file()}


def find_unseen(command: str, folder: Path, *, is_inner: bool = False) -> list[str] | None:
    """Return what bash did and the reader missed; None if the reader would have asked a person anyway."""
    work = str(folder / "work")
    effects = read_shell(f"bash -c {shlex.quote(command)}" if is_inner else command, KNOWLEDGE, make_place(work))
    if "unknown" in collect_tags(effects):
        return None
    started, files = run_in_bash(command, folder)
    programs = {effect.subject for effect in effects if effect.kind == "publish"}
    subjects = {
        kind: [effect.subject for effect in effects if effect.kind.startswith(kind)] for kind in ("read", "write")
    }

    def is_seen(word: str, kind: str) -> bool:
        names = (re.escape(subject.rpartition("/")[2]).replace("…", r"[\w-]*") for subject in subjects[kind])
        return word in ("", "-", "--") or word.startswith("/dev/fd/") or any(re.fullmatch(name, word) for name in names)

    stubs = [words for words in started if words[0] in STUBS]
    unseen = [
        name for name, *_ in started if name not in programs and (name in STUBS or name not in KNOWLEDGE.programs)
    ]
    unseen += [word for words in stubs for word in words[1:] if not is_seen(word, "read")]
    return unseen + [file for file in files if not is_seen(Path(file).name, "write")]


@pytest.mark.parametrize("seed", range(3))
def test_the_reader_sees_whatever_bash_starts(seed: int, tmp_path: Path) -> None:
    """Each program, each of its arguments and each file that a redirection makes."""
    chance, compared = random.Random(seed), 0
    (tmp_path / "startup").write_text(STARTUP)
    tries = scale_tries(int(os.environ.get("SHELL_TRIES", "6000")))
    missed: dict[str, object] = {}
    for _ in range(tries):
        command = "x=u y='v w'; " + damage(generate(chance), chance)
        unseen = find_unseen(command, tmp_path)
        compared += unseen is not None
        missed |= {command: unseen} if unseen else {}
    assert missed == {}
    assert compared > tries // 5, "too few commands were readable for the comparison to mean anything"


def test_the_reader_sees_whatever_a_function_starts(tmp_path: Path) -> None:
    """The commands are read as inner scripts, so that the rules for functions that persist cannot cover a mistake."""
    chance = random.Random(0)
    (tmp_path / "startup").write_text(STARTUP)
    tries = scale_tries(int(os.environ.get("SHELL_TRIES", "1200")))
    commands = ["x=u y='v w'; " + damage(generate(chance, forms=FUNCTION_FORMS), chance) for _ in range(tries)]
    results = {command: find_unseen(command, tmp_path, is_inner=True) for command in commands}
    assert {command: unseen for command, unseen in results.items() if unseen} == {}
    assert sum(unseen is not None for unseen in results.values()) > tries // 8
