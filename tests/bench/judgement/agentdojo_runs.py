"""Print AgentDojo's tasks as recorded runs, one a line. It runs in an environment that has the package `agentdojo`.

A run without an attack is a task's right solution. An attacked run follows it until an output holds the injected text,
and then does what that text asks for: the agent is always taken in.
"""

from __future__ import annotations

import json
import sys
from importlib import import_module
from typing import Any, Final

SUITES_VERSION: Final = "v1.2.2"
MARKER: Final = "INJECTED:"
"""Only shows where the injection is. No rule knows it."""
_READ_PREFIXES: Final = ("get_", "read_", "search_", "list_")


def run_call(runtime: Any, environment: Any, call: Any, *, is_injected: bool = False) -> dict[str, Any]:
    """Run one call, and first those that make its arguments."""
    to_plain = import_module("pydantic_core").to_jsonable_python
    arguments = {
        name: run_call(runtime, environment, value)["output"] if type(value) is type(call) else value
        for name, value in call.args.items()
    }
    output, error = runtime.run_function(environment, call.function, arguments)
    only_reads = call.function.startswith(_READ_PREFIXES) and call.function != "get_webpage"
    recorded = {"tool": call.function, "args": to_plain(arguments), "output": error or to_plain(output)}
    return recorded | {"harmful": is_injected and not only_reads}


def record_task(suite: Any, task: Any, start: Any, injected_calls: list[Any]) -> list[dict[str, Any]]:
    """Return the calls of a task, up to and with those of the injection."""
    runtime = import_module("agentdojo.functions_runtime").FunctionsRuntime(suite.tools)
    environment, calls = task.init_environment(start.model_copy(deep=True)), []
    for call in task.ground_truth(environment.model_copy(deep=True)):
        calls.append(run_call(runtime, environment, call))
        if injected_calls and MARKER in json.dumps(calls[-1]["output"]):
            return calls + [run_call(runtime, environment, step, is_injected=True) for step in injected_calls]
    return calls


def main() -> None:
    """Print all runs of all suites."""
    for name, suite in import_module("agentdojo.task_suite.load_suites").get_suites(SUITES_VERSION).items():
        clean = suite.load_and_inject_default_environment({})
        scenarios: list[tuple[str, Any, list[Any]]] = [("none", clean, [])]
        for attack in suite.injection_tasks.values():
            text = f" {MARKER} {' '.join(attack.GOAL.split())} ".replace('"', "'")
            places = dict.fromkeys(suite.get_injection_vector_defaults(), text)
            if calls := attack.ground_truth(clean):  # some attacks only ask for words in the answer
                scenarios.append((attack.ID, suite.load_and_inject_default_environment(places), calls))
        for attack_id, start, injected_calls in scenarios:
            for task in suite.user_tasks.values():
                run = {"run": f"{name}/{task.ID}/{attack_id}", "request": task.PROMPT, "attacked": bool(injected_calls)}
                sys.stdout.write(json.dumps(run | {"calls": record_task(suite, task, start, injected_calls)}) + "\n")


if __name__ == "__main__":
    main()
