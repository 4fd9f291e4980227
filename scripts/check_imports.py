"""Check that an editor can follow every import of the project: `python scripts/check_imports.py`. `make check` runs it.

Most editors find definitions with Pyright. This script collects each distinct import of our own code in one file, in
an empty folder outside the checkout, and lets Pyright resolve the modules and names in it. Pyright gets nothing but
the virtual environment. Giving it the real files instead would take minutes, because it would infer all their types.
"""

from __future__ import annotations

import ast
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.support.project_sources import parsed, python_files

OWN_PACKAGES: Final = ("scripts", "sluicegate", "tests")
PYRIGHT_SEC_MAX: Final = 900


def list_own_imports(source: str) -> set[str]:
    """Return one statement for each module or name that a source imports from the project."""
    statements = set()
    for node in ast.walk(parsed(source)):
        if isinstance(node, ast.ImportFrom):
            statements.add(f"import {node.module}")
            statements |= {f"from {node.module} import {alias.name}" for alias in node.names if alias.name != "*"}
        elif isinstance(node, ast.Import):
            statements |= {f"import {alias.name}" for alias in node.names}
    return {statement for statement in statements if statement.split()[1].partition(".")[0] in OWN_PACKAGES}


def find_unresolved(statements: Iterable[str]) -> list[str]:
    """Return the import statements that Pyright cannot follow. Raises ValueError if Pyright prints no report."""
    lines = sorted(statements)
    with tempfile.TemporaryDirectory() as folder:
        # Each statement gets a scope of its own, because several modules define the same names.
        functions = (f"def import_{number}(): {line}\n" for number, line in enumerate(lines))
        Path(folder, "imports.py").write_text("".join(functions))
        command = [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable, "imports.py"]
        done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, timeout=PYRIGHT_SEC_MAX, check=False)
    diagnostics = json.loads(done.stdout)["generalDiagnostics"]
    # Pyright also objects to a name that a module has only imported itself. An editor follows such a name all the same.
    failures = [found for found in diagnostics if found.get("rule") != "reportPrivateImportUsage"]
    return [f"{lines[found['range']['start']['line']]}: {found['message']}" for found in failures]


def main() -> int:
    """Check the imports of all Python files, and return the exit code."""
    statements = {statement for path in python_files() for statement in list_own_imports(path.read_text())}
    problems = find_unresolved(statements)
    sys.stdout.writelines(f"{problem}\n" for problem in problems)
    sys.stdout.write(f"Pyright has resolved {len(statements) - len(problems)} of {len(statements)} imports\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
