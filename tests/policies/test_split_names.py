"""A file name with spaces becomes several words if a command does not quote it. No part may be deleted unnoticed."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

import pytest

from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.shell import read_shell

KNOWLEDGE: Final = Knowledge()
PLACE: Final = make_place("/home/ann/shop")


@pytest.mark.parametrize(
    "command",
    [
        "for f in build/*; do rm -rf $f; done",
        "for f in build/*; do g=$f; rm -r ${g}; done",
        "for f in build/*; do mv $f ../trash; done",
        'for f in $(ls -d build/*); do rm -rf "$f"; done',
        "rm -rf $(find build -name 'a*')",
        "find build -name 'a*' | xargs rm -rf",
        "find build -name 'a*' | while read f; do rm -rf $f; done",
        "sh -c 'for f in build/*; do rm -rf $f; done'",
        "rm -rf build/*",
        'for f in build/*; do rm -rf "$f"; done',
        "find build -name 'a*' -print0 | xargs -0 rm -rf",
        "find build -name 'a*' -exec rm -rf {} +",
        "find build -name 'a*' | while read -r f; do rm -rf \"$f\"; done",
        "for f in build/*; do rm -f $f; done",
        "cd build && for f in *; do rm -rf ./$f; done",
    ],
)
def test_the_gate_reports_a_deletion_exactly_if_bash_deletes_the_sources(tmp_path: Path, command: str) -> None:
    """The folder `build` may be cleaned without a question, but it has a file `a src`."""
    for folder in ("shop/build", "shop/src", "trash"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "shop/build/a src").touch()
    subprocess.run(["bash", "-c", command], cwd=tmp_path / "shop", capture_output=True, check=False)
    kinds = {effect.kind for effect in read_shell(command, KNOWLEDGE, PLACE)}
    assert ("delete" in kinds) == (not (tmp_path / "shop/src").exists())


@pytest.mark.parametrize("name", ["a CLAUDE.md b.py", "Jenkinsfile b.py", "a bin/sluicegate", "a shop.db b.o"])
def test_a_new_name_waits_if_one_of_its_parts_names_a_guarded_file(name: str) -> None:
    """After it, `sed -i d $(ls *.py)` or `rm $(ls *.o)` would change that file."""
    assert "unknown_value" in KNOWLEDGE.files.classify("write", f"{PLACE.workspace}/{name}", PLACE)
