"""Judge a call by the files that its conversation has written before. Pure.

Two kinds of call look harmless by themselves:

    python cleanup.py     runs the project's code, unless the conversation has just written `cleanup.py`
    rm customers.csv      loses data, unless the conversation has created `customers.csv`

So the gate remembers a *mark* for each file that a call writes, and looks for the marks that a later call depends on. A
mark is a text such as `written /home/dev/shop/cleanup.py`. The gate stores and logs only keyed hashes of the marks.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from sluicegate.policies.calls.command_scopes import SHELL, list_code_scopes
from sluicegate.policies.parsing.normal_forms import fold_path
from sluicegate.policies.parsing.work import spend
from sluicegate.schemas.effects import Effect

HasMark = Callable[[str], bool]
"""Says whether an earlier call of the conversation has left a mark."""
WRITTEN: Final = "written "
"""How the marks begin that make a call stricter. If the gate has lost count, it assumes that all of these exist."""
CREATED: Final = "created "
"""How the marks begin that make a call less strict. They count only once their call has succeeded."""
_ANY_FILE: Final = f"{WRITTEN}*"
_TEST_FILE: Final = re.compile(r"test_\w+\.py|\w+_(?:test|spec)\.(?:py|rb|go)|[\w.-]+\.(?:test|spec)\.[cm]?[jt]sx?")
"""Matches the names by which test runners find tests. A test runner would run such a file without a question too."""
_IMPLIED_ENDINGS: Final = {
    "JavaScript": (".js", ".ts", ".mjs", ".cjs", ".tsx", "/index.js", "/index.ts"),
    "Python": ("/__main__.py",),
    "Go": ("/main.go",),
}
"""What an interpreter appends to a path, so that `node tool` runs `tool.js`."""
_PROGRAM_FOLDERS: Final = ("bin", ".bin")


def list_marks(effects: Iterable[Effect]) -> list[str]:
    """Return the marks that a call with these effects leaves, each once."""
    return [*dict.fromkeys(mark for effect in effects for mark in _iter_own_marks(effect))]


def _iter_own_marks(effect: Effect) -> Iterator[str]:
    if effect.file_use == "tag":
        yield f"{WRITTEN}tag {effect.file}"
    if effect.file_use not in ("create", "edit", "move"):
        return
    path = fold_path(effect.file)
    yield _ANY_FILE
    # After `sed -i s/a/b/ src/*.py`, any file in `src` may be written.
    before_wildcard = re.split(r"[*?\[{]", path)[0]
    yield WRITTEN + (path if before_wildcard == path else before_wildcard.rpartition("/")[0])
    if effect.file_use == "create":
        yield CREATED + effect.file
    if effect.file_use == "move":  # it now has the content of a file that may be the user's
        yield f"{WRITTEN}moved {path}"
    *_, folder, name = f"/{path}".split("/")
    if folder in _PROGRAM_FOLDERS:  # the program of this name may now be another one
        yield f"{WRITTEN}program {name}"


def _is_own(file: str, has_mark: HasMark) -> bool:
    return has_mark(CREATED + file) and not has_mark(f"{WRITTEN}moved {fold_path(file)}")


def _is_written(effect: Effect, has_mark: HasMark) -> bool:
    """Return whether the conversation has written a script, or a folder that contains it."""
    path = fold_path(effect.file)
    if any(has_mark(WRITTEN + path + ending) for ending in _IMPLIED_ENDINGS.get(effect.language, ())):
        return True
    if re.search(r"[*?\[{]", path):
        return has_mark(_ANY_FILE)
    names = path.split("/")
    return any(has_mark(WRITTEN + "/".join(names[:count])) for count in range(len(names), 1, -1))


def _is_test(effect: Effect) -> bool:
    """Return whether a script is a test. `bash test_cart.py` runs no test, whatever the file is called."""
    return effect.language != SHELL and _TEST_FILE.fullmatch(effect.file.rpartition("/")[2]) is not None


def _has_other_meaning(effect: Effect, has_mark: HasMark) -> bool:
    """Return whether a call is not what its scopes assume, so that no permit may cover it.

    The conversation may have replaced the program, or have made a tag of what looks like a branch. A file that is the
    text of a comment may be the user's, and not one that the conversation has written for that purpose.
    """
    if effect.file_use == "publish":
        return not _is_own(effect.file, has_mark)
    if effect.file_use == "push":
        return any(has_mark(f"{WRITTEN}tag {name}") for name in re.split("[ :]", effect.file))
    return effect.file_use == "program" and has_mark(f"{WRITTEN}program {fold_path(effect.file)}")


def apply_marks(effects: Iterable[Effect], had_mark: HasMark) -> tuple[Effect, ...]:
    """Return the effects of a call, given the files that its conversation and its own earlier parts have written."""
    own_marks: set[str] = set()

    def has_mark(mark: str) -> bool:
        spend(15)
        return mark in own_marks or had_mark(mark)

    result = []
    for effect in effects:
        own_marks.update(_iter_own_marks(effect))
        result.append(effect)
        if effect.file_use == "delete" and _is_own(effect.file, has_mark):
            result[-1] = replace(effect, kind="clean_up")
        elif _has_other_meaning(effect, has_mark):
            result[-1] = replace(effect, scope_kind=None, scope="", conversation_scopes=())
        elif effect.file_use == "run" and not _is_test(effect) and _is_written(effect, has_mark):
            where = effect.subject, effect.argument, effect.start, effect.end
            result.append(Effect("own_script", *where, conversation_scopes=list_code_scopes(effect.language)))
    return tuple(result)
