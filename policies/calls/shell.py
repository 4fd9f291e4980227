"""The effects of a shell command, from its text alone. Pure.

Searching a command for dangerous words is easy to evade: `c=rm; $c -rf src` contains no `rm -rf`. This module therefore
follows a command as bash would, and tracks what is known about variables and the working folder (abstract
interpretation). It takes every branch, because it cannot know which commands will succeed:

    >>> def list_effects(command):
    ...     effects = read_shell(command, Knowledge(), Place("/home/dev/shop", "/home/dev/shop"))
    ...     return [(effect.kind, effect.subject) for effect in effects]
    >>> list_effects("c=rm; $c -rf src")
    [('delete', 'src')]
    >>> list_effects("cd /tmp/x && rm -r src")
    [('clean_up', '/tmp/x/src')]
    >>> list_effects("cd /tmp/x; rm -r src")  # if `cd` fails, `rm` runs in the workspace
    [('delete', 'src'), ('clean_up', '/tmp/x/src')]

A value that only the running shell knows is represented by the placeholder `UNKNOWN`. Where such a value matters, as in
`rm $x`, it causes an effect with the tag `unknown`. Methods named `_run_...` only follow a command; nothing is ever
executed.

The body of a function is followed at each call. The agent's shell may also keep a function or a trap for later calls,
so those are read once more without what is known now; see `_read_leftovers`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations, product, takewhile
from typing import Final, NamedTuple

from sluicegate.policies.calls import shell_syntax as syntax
from sluicegate.policies.calls.files import Place
from sluicegate.policies.calls.invocations import InvocationReader
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Value
from sluicegate.policies.calls.shell_outputs import SEPARATOR, Stream
from sluicegate.policies.calls.word_effects import Certainty, Context, Folders, TooLong
from sluicegate.schemas.effects import Effect, FileUse

FOLDERS_MAX: Final = 8
"""With more possible working folders, the folder counts as unknown."""
WORDS_MAX: Final = 256
"""How many words one word may expand to."""
PARSED_CHARS_MAX: Final = 4 * syntax.CHARS_MAX
"""How much text one call may parse and build, with the scripts that it hands to other shells."""
OPERATORS_PER_WORK_UNIT: Final = 1_000
"""Divides the square of a command's number of operators, to give the work of parsing the command.

With syntax errors, the parser's time grows quadratically. About 1,500 operators use up all the work of one call.
"""

_OPERATOR: Final = re.compile(r"[|&;(`]|\$[{\[]|=\[|<<")
"""Finds the tokens that make the parser slow, such as `|`, `&`, `;`, `(`, `${` and `<<`."""
_OPEN, _COMMA, _CLOSE, _EMPTY = "\ue003", "\ue004", "\ue005", "\ue006"
"""Placeholders during expansion. The first three stand for an unquoted `{`, `,` and `}`.

`_EMPTY` marks quoted text, so that `""` remains a word while an empty `$x` disappears.
"""
_MARK_BRACES: Final = str.maketrans("{,}", _OPEN + _COMMA + _CLOSE)
_UNMARK: Final = str.maketrans(_OPEN + _COMMA + _CLOSE, "{,}", _EMPTY)
_BRACES: Final = re.compile(f"{_OPEN}((?>[^{_OPEN}{_CLOSE}]*?(?:{_COMMA}|\\.\\.))[^{_OPEN}{_CLOSE}]*){_CLOSE}")
"""Matches `{a,b}` or `{1..3}` once its signs are replaced by the placeholders, and captures the inside."""
_ASSIGNED_NAME: Final = re.compile(r"([A-Za-z_]\w*)(\+?)=", re.ASCII)
"""Matches the start of an assignment, `name=` or `name+=`."""
_WILDCARD: Final = re.compile(r"[*?\[]")
_NUMBER: Final = re.compile(rf"-?[0-9{SAFE_WORD}]+")
"""Matches an integer such as `-12`, which may contain the placeholder for an unknown number."""
_SAFE_WORD_VARIABLES: Final = frozenset("? $ ! # RANDOM SECONDS LINENO UID PPID USER PIPESTATUS".split())
"""Variables of the shell whose value is a number or one plain word."""
_NUMERIC_TESTS: Final = frozenset("-eq -ne -lt -le -gt -ge".split())
_KINDS_WHEN_EMPTY: Final = ("secrets", "gate_settings", "option_name", "unknown_value")
"""The kinds of effect that count when a command is read again with an empty expansion.

If all kinds counted, every argument that can be missing, as in `ps -p $!`, would make a call wait for a reviewer.
"""
_KINDS_WHEN_SPLIT: Final = ("delete", "delete_file", "delete_outside")
"""The kinds of effect that count when a command is read again with file names that contain spaces."""
_HARMLESS_SET: Final = re.compile(r"[-+][euxv]+|[-+][eux]*o|pipefail|errexit|nounset|xtrace")
"""Matches the arguments of `set` that do not change how words are expanded, as in `set -euo pipefail`."""
_ALL_ARGUMENTS: Final = [syntax.Text("", is_quoted=True), syntax.Variable("@", "", is_quoted=True)]
"""The parts of the word `"$@"`."""
_SHELL_NAMES: Final = re.compile(
    r"alias|bg|bind|builtin|caller|cd|comp(?:gen|lete|opt)|coproc|dirs|disown|enable|eval|export|fc|fg|getopts|hash|"
    r"help|let|local|logout|mapfile|popd|pushd|read(?:array|only)?|shift|shopt|suspend|times|trap|ulimit|umask|"
    r"un(?:alias|set)|(?:un)?setopt|case|do|done|elif|else|esac|fi|for|function|if|in|select|then|until|while|"
    r"command_not_found_handler?|chpwd|periodic|precmd|preexec|zsh\w+|TRAP\w+|_.*|(?:python|pip)[23]"
)
"""Matches names that have a meaning although the table lacks them: built-in commands, keywords, and shells' hooks."""


class _Arguments(NamedTuple):
    """The arguments of a function. Each of the first ``certain`` words is exactly one argument.

    A later word, such as `*.py`, can be any number of arguments, so the positions from there on are unknown.
    """

    words: tuple[Value, ...]
    certain: int

    def get(self, number: int) -> str:
        """Return the value of a parameter such as `$1`."""
        count = len(self.words)
        if number <= self.certain or number == count == self.certain + 1:
            return _to_stored(self.words[number - 1])
        return "" if self.certain == count else UNKNOWN

    def shift(self, count: int) -> _Arguments | None:
        return _Arguments(self.words[count:], self.certain - count) if count <= self.certain else None


_PLAIN_ARGUMENTS: Final = _Arguments((Value(SAFE_WORD),) * 9, 9)
"""Stands for the arguments that a permit for an unknown program covers: plain words that name nothing special."""


@dataclass(slots=True)
class _Leftovers:
    """What a script leaves in its shell: its functions, each with whether it was called, and its traps."""

    functions: dict[syntax.Function, bool] = field(default_factory=dict)
    traps: dict[Value, None] = field(default_factory=dict)


class _State(NamedTuple):
    """What is known between two commands. A variable that is not listed has an unknown value."""

    folders: Folders
    variables: Mapping[str, str]
    functions: tuple[syntax.Function, ...] = ()
    """The definitions that may be in force. After an `if`, there can be several for one name."""
    defined: frozenset[str] = frozenset()
    """The names that are certain to be functions."""
    arguments: _Arguments | None = None
    """None outside a function, and if the arguments are unknown."""
    local_names: frozenset[str] = frozenset()
    """The variables that are certain to be `local`."""
    has_set_global: bool = False
    """Whether any other variable may have been assigned, or a function defined."""

    def assign(self, name: str, text: str) -> _State:
        has_set_global = self.has_set_global or name not in self.local_names
        return self._replace(variables={**self.variables, name: text}, has_set_global=has_set_global)

    def declare_local(self, name: str) -> _State:
        return self._replace(local_names=self.local_names | {name}).assign(name, UNKNOWN)


class _Outcome(NamedTuple):
    """The state if a command succeeds, the state if it fails, and its output if that is known.

    A state is None if the shell has exited in that case.
    """

    succeeded: _State | None
    failed: _State | None
    output: Stream | None = None


def _merge(*states: _State | None) -> _State | None:
    """Return what is known if any of these states may be the real one. Return None if the shell has exited in all."""
    possible = [state for state in states if state is not None]
    if not possible:
        return None
    if all(state is possible[0] for state in possible):
        return possible[0]
    folders = frozenset().union(*(state.folders for state in possible))
    if len(folders) > FOLDERS_MAX:
        folders = frozenset([None])
    variables = {}
    for name in {name for state in possible for name in state.variables}:
        texts = {state.variables.get(name, UNKNOWN) for state in possible}
        if len(texts) == 1:
            variables[name] = texts.pop()
        elif all(map(_is_count, texts)):  # after `n=0; make || n=1`, `n` is still some number
            variables[name] = SAFE_WORD
        else:
            variables[name] = UNKNOWN
    functions = tuple(dict.fromkeys(function for state in possible for function in state.functions))
    defined = frozenset.intersection(*(state.defined for state in possible))
    arguments = possible[0].arguments
    if any(state.arguments != arguments for state in possible):
        arguments = None
    local_names = frozenset.intersection(*(state.local_names for state in possible))
    has_set_global = any(state.has_set_global for state in possible)
    return _State(folders, variables, functions, defined, arguments, local_names, has_set_global)


def _is_count(text: str) -> bool:
    return text == SAFE_WORD or text.isdigit()


def read_shell(text: str, knowledge: Knowledge, place: Place) -> list[Effect]:
    """Return the effects of a command, with their positions in its text. Raises nothing."""
    return _ShellReader(knowledge, place).read(text)


class _ShellReader:
    """Follows the control flow and the expansions of one call, and passes each program to an `InvocationReader`."""

    def __init__(self, knowledge: Knowledge, place: Place) -> None:
        self._knowledge, self._place = knowledge, place
        self._programs = InvocationReader(knowledge, place, self._read_inner_script)
        self._outer: Value | None = None
        """While the script in `sh -c '...'` is read, the word of the original command that contains it."""
        self._depth = self._chars = 0
        self._visited: list[_State] = []
        """The state after each command so far, since a loop can end after any of them."""
        self._option_words: set[tuple[Value | None, int]] = set()
        """The positions of the words that expand to an option when no expansion is empty."""
        self._leftovers = _Leftovers()
        self._running: list[syntax.Function] = []
        """The functions whose bodies are being followed."""
        self._certainties: dict[int, Certainty] = {}
        """What the success of the call proves about each pipeline, by its `id`. Any other may not have run."""

    def read(self, text: str) -> list[Effect]:
        try:
            self._read_script(text, frozenset([self._place.cwd]))
            self._read_with_empty_expansions(text)
            if self._programs.may_split_names:
                self._read_with_split_names(text)
        except TooLong:
            self._programs.add("too_long", Value(""))
        return [*self._programs.effects]

    def _read_with_empty_expansions(self, text: str) -> None:
        """Read the command again for each combination of expansions that can be empty.

        For example, `grep -r x $(git ls-files -m)` searches the working folder if no file has changed. The limit on
        work bounds the number of combinations.
        """
        expansions = [*self._programs.possibly_empty]
        for count in range(1, len(expansions) + 1):
            for emptied in combinations(expansions, count):
                self._programs.emptied = emptied
                self._read_again(text, _KINDS_WHEN_EMPTY)
        self._programs.emptied = ()

    def _read_with_split_names(self, text: str) -> None:
        """Read the command again, assuming that each file name that it does not quote contains a space.

        For example, `for f in build/*; do rm -rf $f; done` deletes `src` if there is a file `build/a src`.
        """
        self._programs.splits_names = True
        self._read_again(text, _KINDS_WHEN_SPLIT)

    def _read_again(self, text: str, kinds: Sequence[str]) -> None:
        """Read the command under another assumption, and add only the effects of these kinds."""
        programs, effects = self._programs, self._programs.effects
        programs.effects = {}
        try:
            self._read_script(text, frozenset([self._place.cwd]))
            effects |= {effect: None for effect in programs.effects if effect.kind in kinds}
        finally:
            programs.effects = effects

    def _read_script(self, text: str, folders: Folders) -> None:
        if len(text) > syntax.CHARS_MAX:
            raise TooLong
        self._count_chars(len(text))
        operators = len(_OPERATOR.findall(text))
        self._programs.charge_work(operators + operators**2 // OPERATORS_PER_WORK_UNIT)
        try:
            block = syntax.parse_shell(text)
        except syntax.Unreadable as error:
            excerpt = text[error.position : error.position + 40].partition("\n")[0]
            self._programs.add("unreadable", self._locate(excerpt, error.position, error.position + len(excerpt)))
        else:
            outer, self._leftovers = self._leftovers, _Leftovers()
            if self._outer is None:
                self._certainties = _find_certainties(block)
            self._run_block(block, _State(folders, {}), None)
            self._read_leftovers()
            self._leftovers = outer

    def _read_leftovers(self) -> None:
        """Read the functions and traps of a script as they may run later, when any variable may have changed.

        A later call of a function is an unknown program, which waits unless a permit covers that name. So the function
        must be harmless with the arguments that a permit covers. A function that the script never calls can only be
        meant for later, and must be harmless with any arguments and in any folder.
        """
        functions = dict(self._leftovers.functions)
        later = _State(frozenset([None]), {}, tuple(functions), frozenset(function.name for function in functions))
        can_persist = self._outer is None  # the functions of `sh -c '...'` end with that shell
        for function, is_called in functions.items():
            if is_called and not can_persist:
                continue
            before = later._replace(folders=frozenset([self._place.cwd])) if is_called else later
            after = self._run_function(function, before, _PLAIN_ARGUMENTS if is_called else None, None)
            # In a later `d=build; f; rm -r $d`, we would not know that `f` changes the variable or the folder.
            if can_persist and (after.has_set_global or after.folders != before.folders):
                self._refuse_function(function)
        # A trap knows no functions, because a later call can redefine them.
        for script in self._leftovers.traps:
            self._read_inner_script(script, Context(later.folders, None, self._depth + 1))

    def _read_inner_script(self, script: Value, context: Context) -> None:
        """Read a script that another shell is given, as in `sh -c 'rm x'`. It starts without known variables."""
        outer, depth = self._outer, self._depth
        self._outer, self._depth = script, context.depth
        self._read_script(script.text, context.folders)
        self._outer, self._depth = outer, depth

    def _count_chars(self, count: int) -> None:
        self._chars += count
        if self._chars > PARSED_CHARS_MAX:
            raise TooLong

    def _locate(self, text: str, start: int, end: int, *, is_pattern: bool = False) -> Value:
        """Return a text with its position in the call. All words of an inner script get the position of that script."""
        if self._outer is not None:
            start, end = self._outer.start, self._outer.end
        return Value(text, start, end, is_pattern)

    # --- control flow

    def _run_block(self, block: syntax.Block, state: _State, stdin: Stream | None) -> _Outcome:
        """Follow statements. Those after an `exit` are checked too, but do not change the resulting state."""
        outcome, has_exited = _Outcome(state, state), False
        self._depth += 1
        if self._depth > 2 * syntax.DEPTH_MAX:
            raise TooLong
        for statement in block:
            outcome = self._run_statement(statement, state, stdin)
            if statement.is_background:  # `cd /tmp &` runs in a subshell and changes nothing here
                outcome = _Outcome(state, state)
            after = _merge(outcome.succeeded, outcome.failed)
            if after is None:
                has_exited = True
            else:
                state = after
        self._depth -= 1
        if has_exited:
            return _Outcome(None, None)
        if len(block) != 1:  # we do not join the outputs of several statements
            return outcome._replace(output=None)
        return outcome

    def _run_statement(self, statement: syntax.Statement, state: _State, stdin: Stream | None) -> _Outcome:
        """Follow pipelines that are joined by `&&` and `||`. Each starts from the state in which it would run."""
        outcome = self._run_pipeline(statement.pipelines[0], state, stdin)
        for pipeline in statement.pipelines[1:]:
            if pipeline.operator == "&&":
                later = self._run_pipeline(pipeline, outcome.succeeded or state, stdin)
                outcome = _Outcome(later.succeeded, _merge(outcome.failed, later.failed))
            else:
                later = self._run_pipeline(pipeline, outcome.failed or state, stdin)
                outcome = _Outcome(_merge(outcome.succeeded, later.succeeded), later.failed)
        return outcome

    def _run_pipeline(self, pipeline: syntax.Pipeline, state: _State, stdin: Stream | None) -> _Outcome:
        """Follow commands that are joined by `|`. Each gets the predicted output of the one before."""
        outcome = _Outcome(state, state, stdin)
        had_input, certainty = self._programs.has_input, self._programs.certainty
        self._programs.certainty = self._certainties.get(id(pipeline), "may_run")
        for index, command in enumerate(pipeline.commands):
            if isinstance(command, syntax.Function):
                outcome = self._define(command, state)
                continue
            redirects_input = any("<" in redirect.operator for redirect in command.redirects)
            self._programs.has_input = had_input or index > 0 or redirects_input
            if isinstance(command, syntax.Simple):
                outcome = self._run_simple(command, state, outcome.output)
            else:
                outcome = self._run_compound(command, state, outcome.output)
        self._programs.has_input, self._programs.certainty = had_input, certainty
        if outcome.succeeded is None and outcome.failed is None:  # after an `exit`, no later command need have run
            self._certainties = {}
        if len(pipeline.commands) > 1:
            # `ls | cd /tmp` changes the folder in zsh, which runs the last command itself, but not in bash.
            either = _merge(state, outcome.succeeded, outcome.failed)
            outcome = _Outcome(either, either, outcome.output)
        for after in (outcome.succeeded, outcome.failed):
            if after is not None and after is not state:
                self._visited.append(after)
        if pipeline.is_negated:
            return _Outcome(succeeded=outcome.failed, failed=outcome.succeeded)
        return outcome

    def _run_compound(self, command: syntax.Compound, state: _State, stdin: Stream | None) -> _Outcome:
        stdin, _ = self._redirect(command.redirects, state, stdin)
        # We cannot tell which inner command reads which part of the input. Only a list stays known, because any part of
        # it still matches its patterns.
        if stdin is not None and not stdin.is_list:
            stdin = None
        # If a redirection fails, as in `{ cd /tmp; } < missing`, the command is skipped.
        if_skipped = state if command.redirects else None
        if command.kind == "group":
            outcome = self._run_block(command.blocks[0], state, stdin)
            return _Outcome(outcome.succeeded, _merge(outcome.failed, if_skipped))

        ends: list[_State | None]
        if command.kind == "subshell":
            visited_before = len(self._visited)
            self._run_block(command.blocks[0], state, stdin)
            del self._visited[visited_before:]  # no state of a subshell outlasts it
            ends = [state]
        elif command.kind == "if":
            ends = [*self._run_if(command.blocks, state, stdin), if_skipped]
        elif command.kind == "case":
            self._expand_all(command.words, state)
            ends = [state]  # possibly no pattern matches
            for block in command.blocks:
                outcome = self._run_block(block, state, stdin)
                ends += [outcome.succeeded, outcome.failed]
        else:
            ends = [self._run_loop(command, state, stdin)]
        after = _merge(*ends)
        return _Outcome(after, after)

    def _run_if(self, blocks: Sequence[syntax.Block], state: _State, stdin: Stream | None) -> list[_State | None]:
        """Follow every branch of an `if`, and return the states in which it can end."""
        ends: list[_State | None] = []
        for condition, body in zip(blocks[::2], blocks[1::2], strict=False):
            tested = self._run_block(condition, state, stdin)
            outcome = self._run_block(body, tested.succeeded or state, stdin)
            ends += [outcome.succeeded, outcome.failed]
            state = tested.failed or state
        has_else = len(blocks) % 2 == 1
        otherwise = self._run_block(blocks[-1], state, stdin) if has_else else _Outcome(state, state)
        return [*ends, otherwise.succeeded, otherwise.failed]

    def _run_loop(self, loop: syntax.Compound, state: _State, stdin: Stream | None) -> _State:
        """Follow a loop again and again, until the state at its start stops changing.

        One round is not enough: `d=build; while true; do rm -r $d; d=src; done` deletes `src` in its second round.
        """
        values = [Value(UNKNOWN)]
        if loop.words:
            values = [*dict.fromkeys(self._expand_all(loop.words, state))]
        while True:
            visited_before = len(self._visited)
            if loop.kind == "for":
                (body,) = loop.blocks
                for value in values:
                    self._programs.check_variable(loop.variable, value, None)
                    self._run_block(body, state.assign(loop.variable, _to_stored(value)), stdin)
            else:
                condition, body = loop.blocks
                tested = self._run_block(condition, state, stdin)
                self._run_block(body, _merge(tested.succeeded, tested.failed) or state, stdin)
            # With `break` and `continue`, a round can end after any of its commands.
            new_states = self._visited[visited_before:]
            widened = _merge(state, *new_states) or state
            if loop.variable:
                widened = widened.assign(loop.variable, UNKNOWN)
            if widened == state or not new_states:
                return widened
            # A folder that has become unknown stays unknown.
            if None in state.folders:
                widened = widened._replace(folders=widened.folders | {None})
            state = widened

    # --- functions

    def _define(self, function: syntax.Function, state: _State) -> _Outcome:
        """Follow the definition of a function."""
        name = function.name
        self._programs.charge_work(1 + len(state.functions) // 8)
        self._leftovers.functions.setdefault(function, False)
        # After `ls() { ...; }`, a later call of `ls` would pass for the program.
        if name in self._knowledge.programs or _SHELL_NAMES.fullmatch(name):
            self._refuse_function(function)
        if function.may_run_at_once:  # such a shell then exits at the closing brace
            self._run_function(function, state, _Arguments((), 0) if self._outer is None else None, None)
        others = [other for other in state.functions if other.name != name]
        state = state._replace(functions=(*others, function), defined=state.defined | {name}, has_set_global=True)
        return _Outcome(state, state)

    def _refuse_function(self, function: syntax.Function) -> None:
        end = function.start + len(function.name)
        self._programs.add("unreadable", self._locate(f"{function.name}()", function.start, end))

    def _call(self, name: str, arguments: _Arguments | None, state: _State, stdin: Stream | None) -> _State:
        """Follow each definition that a name may have, and return what is known afterwards."""
        ends = []
        for function in state.functions:
            if function.name == name:
                self._leftovers.functions[function] = True
                ends.append(self._run_function(function, state, arguments, stdin))
        return _merge(*ends) or state

    def _run_function(
        self, function: syntax.Function, state: _State, arguments: _Arguments | None, stdin: Stream | None
    ) -> _State:
        """Follow the body of a function, and return what is known afterwards."""
        self._programs.charge_work(1 + len(state.functions) // 8)
        if function in self._running:  # we take every branch, so a recursion would never end
            self._refuse_function(function)
            return state
        visited_before = len(self._visited)
        self._running.append(function)
        self._run_pipeline(syntax.Pipeline("", False, [function.body]), state._replace(arguments=arguments), stdin)
        self._running.pop()
        # The function can return after any of its commands, and a `local` variable gets its old value back. So only
        # what holds before the call and throughout the body is known afterwards.
        after = _merge(state, *self._visited[visited_before:]) or state
        del self._visited[visited_before:]
        return after._replace(arguments=state.arguments)

    def _declare_local(self, words: Sequence[syntax.Word], before: _State) -> _State:
        """Follow `local` with these arguments."""
        state = before
        for word in words:
            if _is_assignment(word):
                # `local a+=x` does not append to the caller's `a`.
                name = _get_assigned_name(word)
                state = self._assign(word, state.declare_local(name), is_exported=False, expand_in=before)
                continue
            argument = self._expand_whole(word, before)
            if argument.text.isidentifier() and _is_literal(word, argument.text):
                self._programs.check_variable(argument.text, argument._replace(text=UNKNOWN), None)
                state = state.declare_local(argument.text)
            else:  # with an option such as `-n` or `-i`, assignments do more than they seem to
                self._programs.add("unreadable", argument, f"local {argument.text}")
        if before.arguments is None:  # this may be outside a function, where `local` fails
            return (_merge(before, state) or state)._replace(local_names=state.local_names)
        return state

    def _set_trap(self, words: Sequence[Value]) -> None:
        """Follow `trap 'command' EXIT`. Any other trap can change the folder or a variable between two commands."""
        texts = [word.text for word in words]
        is_known = len(words) == 3 and not words[1].is_pattern and UNKNOWN not in texts[1]
        if not is_known or texts[2] not in ("EXIT", "0"):
            self._programs.add("unreadable", words[0], " ".join(texts))
        elif texts[1] != "-":
            self._leftovers.traps[words[1]._replace(text=texts[1].replace(SAFE_WORD, "0"))] = None

    # --- simple commands

    def _run_simple(self, command: syntax.Simple, state: _State, stdin: Stream | None) -> _Outcome:
        """Follow a command such as `A=1 make test > log`: its assignments, its redirections and its program."""
        self._programs.charge_work(1 + len(command.words) // 8 + len(state.variables) // 16)
        assignments = [*takewhile(_is_assignment, command.words)]
        program_words = command.words[len(assignments) :]
        assigned = state
        for word in assignments:
            assigned = self._assign(word, assigned, is_exported=bool(program_words))
        # Shells differ in whether the redirection in `a=x > $a` sees the new value.
        stdin, is_output_changed = self._redirect(command.redirects, _merge(state, assigned) or state, stdin)

        is_export = bool(program_words) and _is_literal(program_words[0], "export")
        is_local = len(program_words) > 1 and not assignments and _is_literal(program_words[0], "local")
        if is_export:
            assigned = self._export(program_words[1:], state)
        elif is_local:
            assigned = self._declare_local(program_words[1:], state)
        if is_export or is_local or not program_words:
            # If a redirection fails, the variables may keep their old values.
            failed = _merge(state, assigned) if command.redirects else assigned
            return _Outcome(assigned, failed)
        if command.is_conditional or _is_literal(program_words[0], "[", "test"):
            self._check_test(program_words[1:], state, is_conditional=command.is_conditional)
            return _Outcome(state, state)

        expansions = [self._expand(word, state) for word in program_words]
        words = [value for values in expansions for value in values]
        if assignments or not words:
            # `A=1` outlasts the command in `A=1 $empty`, and in some shells also before a built-in command.
            state = _merge(state, assigned) or state
        if not words:
            return _Outcome(state, state)
        name, after_call = words[0].text, None
        if any(function.name == name for function in state.functions):
            certain = [*takewhile(lambda pair: _is_one_word(*pair), zip(program_words, expansions, strict=True))]
            arguments = _Arguments(tuple(words), len(certain)).shift(1)
            after_call = self._call(name, arguments, state, stdin)
            if name in state.defined:
                return _Outcome(after_call, after_call)
        outcome = self._run_built_in(words, state, stdin, may_fail=bool(command.redirects))
        if outcome is not None:
            return outcome

        output = self._programs.read(words, Context(state.folders, stdin, self._depth))
        reads_file = any(redirect.operator.lstrip("0123456789") == "<" for redirect in command.redirects)
        # A variable can change what a program prints, and so can a wrapper that the policy describes.
        has_own_program = any(word.text.rpartition("/")[2] in self._knowledge.own_programs for word in words)
        if is_output_changed or assignments or has_own_program:
            output = None
        elif output is not None and reads_file:  # `wc -l < missing` prints nothing
            output = output._replace(may_be_empty=True)
        if name in ("source", "."):  # the script may set any variable, and remove any function
            state = _State(state.folders, {}, state.functions, has_set_global=True)
        state = _merge(state, after_call) or state
        return _Outcome(state, state, output)

    def _run_built_in(
        self, words: Sequence[Value], state: _State, stdin: Stream | None, *, may_fail: bool
    ) -> _Outcome | None:
        """Follow a command that changes the shell itself. Return None for other commands, and for an unknown usage.

        ``may_fail`` says that a redirection can keep the command from running, as in `exit < missing`.
        """
        name, arguments = words[0].text, [word.text for word in words[1:]]
        if name in ("cd", "pushd", "popd") and len(arguments) <= 1:
            folders = self._programs.resolve(_get_new_folder(name, arguments), state.folders)
            return _Outcome(succeeded=state._replace(folders=folders), failed=state)
        # `exit 1 2` is an error, after which the shell can continue.
        is_leaving = name == "exit" or (name == "return" and state.arguments is not None)
        if is_leaving and not may_fail and all(map(_is_count, arguments)) and len(arguments) <= 1:
            if name == "return":
                self._visited.append(state)
            return _Outcome(None, None)
        if name == "shift" and re.fullmatch("[1-9]?", " ".join(arguments)) and "" not in arguments:
            shifted = None if state.arguments is None or may_fail else state.arguments.shift(int(*arguments or "1"))
            state = state._replace(arguments=shifted)
            return _Outcome(state, state)
        if name == "trap":
            self._set_trap(words)
            return _Outcome(state, state)
        # `time f` calls the function, which the table of programs does not know.
        wraps_function = name in ("time", "exec") and any(function.name in arguments for function in state.functions)
        if wraps_function or name in ("local", "shift"):
            self._programs.add("unreadable", words[0])
            return _Outcome(state, state)
        if name == "pwd" and not arguments:
            folder = _get_only_folder(state)
            output = None if folder is None or may_fail else Stream(folder)
            return _Outcome(state, state, output)
        if name == "set" and arguments and all(map(_HARMLESS_SET.fullmatch, arguments)):
            return _Outcome(state, state)

        variables = [word for word in words[1:] if word.text != "-r"]
        if name in ("read", "unset") and all(word.text.isidentifier() for word in variables):
            text = UNKNOWN
            # In `find src | while read f`, the variable gets one of the paths that the input describes.
            reads_whole_line = name == "read" and len(variables) == 1
            if reads_whole_line and stdin is not None and stdin.is_list and SEPARATOR not in stdin.text:
                text = stdin.text
            for word in variables:
                self._programs.check_variable(word.text, word._replace(text=UNKNOWN), None)
                state = state.assign(word.text, text)
                if name == "unset":  # it can also remove a function, or uncover a global variable
                    removed = {word.text}
                    state = state._replace(defined=state.defined - removed, local_names=state.local_names - removed)
            return _Outcome(state, state)
        return None

    def _assign(
        self, word: syntax.Word, state: _State, *, is_exported: bool, expand_in: _State | None = None
    ) -> _State:
        """Follow `name=value` or `name+=value`. With ``is_exported``, programs get the variable.

        The value is expanded with the variables of ``expand_in``, which is ``state`` by default.
        """
        first, *others = word.parts
        assert isinstance(first, syntax.Text)
        prefix = _ASSIGNED_NAME.match(first.text)
        assert prefix is not None
        name, plus = prefix.groups()
        value_parts = [first._replace(text=first.text[prefix.end() :]), *others]
        value = self._expand_whole(syntax.Word(value_parts, word.start, word.end), expand_in or state)
        # After `export` and `local`, bash expands braces, so `export a={b,c}` assigns `c`.
        unquoted = (part.text for part in value_parts if isinstance(part, syntax.Text) and not part.is_quoted)
        if expand_in is not None and any("{" in text for text in unquoted):
            value = value._replace(text=UNKNOWN)
        if plus:
            value = value._replace(text=state.variables.get(name, UNKNOWN) + value.text)
        self._programs.check_variable(name, value, state.folders if is_exported else None)
        return state.assign(name, value.text)

    def _export(self, words: Sequence[syntax.Word], before: _State) -> _State:
        """Follow `export` with these arguments."""
        state = before
        for word in words:
            if _is_assignment(word):
                # All words are expanded before the first is assigned: in `export a=1 b=$a`, `b` gets the old `a`.
                state = self._assign(word, state, is_exported=True, expand_in=before)
                continue
            argument = self._expand_whole(word, before)
            if argument.text.isidentifier():
                value = argument._replace(text=state.variables.get(argument.text, UNKNOWN))
                self._programs.check_variable(argument.text, value, state.folders)
            else:
                self._programs.add("unknown_usage", argument, f"export {argument.text}")
        if not words:  # a bare `export` prints the environment
            self._programs.add("secrets", self._locate("export", 0, 0))
        return state

    def _check_test(self, words: Sequence[syntax.Word], state: _State, *, is_conditional: bool) -> None:
        """Check the arguments of `test`, `[` or `[[`, which can run commands in two ways.

        Bash evaluates the subscript in `test -v 'a[$(command)]'`. It does the same in `[[ $x -eq 1 ]]` if `x` holds
        such a text.
        """
        values: list[Value] = []
        for word in words:
            # `[ -n "$API_TOKEN" ]` only shows whether the secret is set.
            hides_value = bool(values) and values[-1].text in ("-z", "-n")
            values += self._expand(word, state, splits=not is_conditional, may_reveal=not hides_value)
        for before, value, after in zip([None, *values], values, [*values[1:], None], strict=False):
            # Outside `[[`, an unknown word may turn out to be `-v`.
            may_be_option = value.text in ("-v", "-R") or (not is_conditional and value.text.startswith(UNKNOWN))
            may_have_subscript = after is not None and (UNKNOWN in after.text or "[" in after.text or after.is_pattern)
            compares_numbers = is_conditional and value.text in _NUMERIC_TESTS
            operands = [operand.text for operand in (before, after) if operand is not None]
            evaluates_text = compares_numbers and not all(map(_NUMBER.fullmatch, operands))
            if (may_be_option and may_have_subscript) or evaluates_text:
                self._programs.add("unknown_value", value)

    def _redirect(
        self, redirects: Iterable[syntax.Redirect], state: _State, stdin: Stream | None
    ) -> tuple[Stream | None, bool]:
        """Record the effects of redirections.

        Return the command's input if it is known, and whether the redirections may change what the next command or a
        `$(...)` receives.
        """
        is_output_changed = False
        for written, word in redirects:
            operator = written.lstrip("0123456789")
            descriptor = written.removesuffix(operator)
            # `< file` and `0> file` replace the input, but `3< file` does not.
            replaces_input = not descriptor.lstrip("0") if descriptor else operator.startswith("<")
            if replaces_input:
                stdin = None
            if operator.startswith("<<"):
                text = self._expand_whole(word, state).text
                if operator == "<<-":  # it removes the tabs at the start of each line
                    text = re.sub(r"(?m)^\t+", "", text)
                if replaces_input:
                    stdin = Stream(text)
                continue
            for target in self._expand(word, state):
                discards_errors = written == "2>" and target.text == "/dev/null"
                if operator != "<" and not discards_errors:
                    is_output_changed = True
                self._open_redirected(operator, target, state.folders)
        return stdin, is_output_changed

    def _open_redirected(self, operator: str, target: Value, folders: Folders) -> None:
        """Record the access to the file that a redirection opens."""
        # `2>&1` and `>&-` name a descriptor and open no file.
        if operator.endswith("&") and (target.text.isdigit() or target.text == "-"):
            return
        # For programs, `-` means the standard input or output, but `> -` writes a file of that name.
        path = target._replace(text="./-") if target.text == "-" else target
        if operator != "<":
            use: FileUse = "edit" if operator in (">>", "&>>", "<>") else "create"
            self._programs.touch("write", path, folders, use=use, is_redirection=True)
            return
        self._programs.touch("read", path, folders)
        if path.text:  # `grep -r x /dev/stdin < .` searches the folder that is opened
            self._programs.check_parent(path, folders)

    # --- expansion

    def _expand_all(self, words: Iterable[syntax.Word], state: _State) -> list[Value]:
        return [value for word in words for value in self._expand(word, state)]

    def _expand_whole(self, word: syntax.Word, state: _State) -> Value:
        return self._expand(word, state, splits=False)[0]

    def _expand(self, word: syntax.Word, state: _State, *, splits: bool = True, may_reveal: bool = True) -> list[Value]:
        """Return the words that a word expands to.

        Without ``splits`` the result is exactly one word, as in an assignment. ``may_reveal`` is False where the
        command cannot show the value of a secret variable.
        """
        if splits and state.arguments is not None and word.parts == _ALL_ARGUMENTS:
            self._programs.charge_work(len(state.arguments.words) // 4)
            return [
                self._locate(one.text, word.start, word.end, is_pattern=one.is_pattern) for one in state.arguments.words
            ]
        joined, is_pattern = self._join_parts(word, state, splits=splits, may_reveal=may_reveal)
        texts = [joined]
        if splits:
            texts = [field for text in _expand_braces(joined) for field in text.split(SEPARATOR) if field]
        self._programs.charge_work(len(texts) // 4)
        values = [self._locate(text.translate(_UNMARK), word.start, word.end, is_pattern=is_pattern) for text in texts]

        # `$(seq 0)-rf` is an ordinary word in the first reading, and becomes an option only if the expansion is empty.
        position = (self._outer, word.start)
        for value in values:
            if not value.text.startswith("-"):
                continue
            if not self._programs.emptied:
                self._option_words.add(position)
            elif position not in self._option_words:
                self._programs.add("unknown_value", value)
        return values

    def _join_parts(self, word: syntax.Word, state: _State, *, splits: bool, may_reveal: bool) -> tuple[str, bool]:
        """Replace the variables and substitutions in a word.

        Return the text, with placeholders for braces and for the places where the word splits, and whether it has
        wildcards that the shell expands.
        """
        pieces, is_pattern = [], False
        for index, part in enumerate(word.parts):
            if isinstance(part, syntax.Text):
                if part.is_quoted:
                    pieces.append(part.text + _EMPTY)
                elif splits:
                    pieces.append(part.text.translate(_MARK_BRACES))
                    is_pattern |= _WILDCARD.search(part.text) is not None
                else:
                    pieces.append(part.text)
                continue

            result = self._evaluate(part, word, state, may_reveal=may_reveal)
            text = result.text
            if result.may_be_empty and self._programs.is_emptied((self._outer, word.start, index)):
                text = ""
            self._count_chars(len(text))
            # Even in quotes, the text may be our own pattern for several files, as `"$f"` is in `for f in *.py`.
            if _WILDCARD.search(text) and (not _is_quoted(part) or SEPARATOR in text or _may_be_glob(text)):
                is_pattern = True
            # `"$@"` and `"${a[@]}"` split in spite of their quotes.
            is_array = isinstance(part, syntax.Variable) and "@" in part.name + part.modifier
            if splits and (is_array or not _is_quoted(part)):
                # An unknown text may contain spaces, so it counts as two unknown words.
                text = re.sub(r"[ \t\n]+", SEPARATOR, text).replace(UNKNOWN, UNKNOWN + SEPARATOR + UNKNOWN)
                text = SEPARATOR.join(self._programs.split_names(text.split(SEPARATOR)))
            pieces.append(text)
        return "".join(pieces), is_pattern

    def _evaluate(self, part: syntax.Part, word: syntax.Word, state: _State, *, may_reveal: bool) -> Stream:
        """Return the text of a substitution, of arithmetic or of a variable, and record the effects of computing it."""
        if isinstance(part, syntax.Substitution):
            output = self._run_block(part.body, state, None).output
            if part.is_file:  # `<(...)` becomes the path of a pipe
                return Stream("/dev/stdin")
            if output is None:
                return Stream(UNKNOWN)
            return output._replace(text=output.text.rstrip("\n"))
        if isinstance(part, syntax.Arithmetic):
            # Bash evaluates a variable's text as an expression, so `x='a[$(command)]'; echo $((x))` runs the command.
            for name in part.names:
                if not _NUMBER.fullmatch(self._get_variable(name, state)):
                    self._programs.add("unknown_value", self._locate(name, word.start, word.end))
            return Stream(SAFE_WORD)

        assert isinstance(part, syntax.Variable)
        # `${#TOKEN}` and `${TOKEN:+set}` do not show the value.
        hides_value = part.modifier == "length" or part.modifier.startswith((":+", "+")) or not may_reveal
        # After `false && A_TOKEN=x`, the variable may still have the value from the environment.
        is_inherited = state.variables.get(part.name, UNKNOWN) == UNKNOWN
        if not hides_value and is_inherited and self._knowledge.matches_variable("secret", part.name):
            self._programs.add("secrets", self._locate(f"${part.name}", word.start, word.end))
        text = _apply_modifier(self._get_variable(part.name, state), part.modifier)
        # `$!` is empty without a background job. So are `${RANDOM:9}` and `${PIPESTATUS[9]}`.
        may_be_empty = text == SAFE_WORD and (part.name == "!" or part.modifier.startswith((":", "[")))
        return Stream(text, may_be_empty=may_be_empty)

    def _get_variable(self, name: str, state: _State) -> str:
        if name in state.variables:
            return state.variables[name]
        if state.arguments is not None and re.fullmatch("[1-9]", name):
            return state.arguments.get(int(name))
        if name == "PWD":
            return _get_only_folder(state) or UNKNOWN
        if name in _SAFE_WORD_VARIABLES:
            return SAFE_WORD
        folders = {"HOME": self._place.home, "TMPDIR": "/tmp"}  # noqa: S108
        return folders.get(name, UNKNOWN)


def _find_certainties(block: syntax.Block) -> dict[int, Certainty]:
    """Return what the success of a script proves about its pipelines, by their `id`.

    The first pipeline of each statement has started. If only `&&` joins those of the last one, they have succeeded.
    """
    certainties: dict[int, Certainty] = {id(one.pipelines[0]): "has_started" for one in block if not one.is_background}
    if block and not block[-1].is_background and all(one.operator != "||" for one in block[-1].pipelines):
        for pipeline in block[-1].pipelines:
            is_plain = len(pipeline.commands) == 1 and not pipeline.is_negated
            certainties[id(pipeline)] = "has_succeeded" if is_plain else "has_started"
    return certainties


def _get_only_folder(state: _State) -> str | None:
    """Return the working folder, or None if it is unknown or there are several possibilities."""
    return next(iter(state.folders)) if len(state.folders) == 1 else None


def _get_new_folder(command: str, arguments: Sequence[str]) -> str:
    """Return the folder that `cd`, `pushd` or `popd` changes to, as it is written, or `UNKNOWN`."""
    if not arguments:
        return "~" if command == "cd" else UNKNOWN
    # `popd`, `cd -` and `pushd +1` go back to an earlier folder, which we do not track. `**` has no known depth.
    if command == "popd" or arguments[0].startswith(("-", "+")) or "**" in arguments[0]:
        return UNKNOWN
    return arguments[0]


def _is_literal(word: syntax.Word, *texts: str) -> bool:
    """Return whether a word is one of these texts, written without quotes or expansions."""
    return any(word.parts == [syntax.Text(text, is_quoted=False)] for text in texts)


def _is_assignment(word: syntax.Word) -> bool:
    first = word.parts[0]
    return isinstance(first, syntax.Text) and not first.is_quoted and _ASSIGNED_NAME.match(first.text) is not None


def _get_assigned_name(assignment: syntax.Word) -> str:
    first = assignment.parts[0]
    assert isinstance(first, syntax.Text)
    return first.text.partition("=")[0].removesuffix("+")


def _is_one_word(word: syntax.Word, values: Sequence[Value]) -> bool:
    """Return whether a word with this expansion is certain to be exactly one argument."""
    for part in word.parts:
        if isinstance(part, syntax.Text):
            may_vary = not part.is_quoted and re.search(r"[*?\[{]", part.text) is not None
        elif isinstance(part, syntax.Variable):
            may_vary = not part.is_quoted or "@" in part.name + part.modifier
        else:
            may_vary = isinstance(part, syntax.Substitution) and not part.is_quoted
        if may_vary:
            return False
    return len(values) == 1


def _is_quoted(part: syntax.Part) -> bool:
    return not isinstance(part, syntax.Arithmetic) and part.is_quoted


def _may_be_glob(text: str) -> bool:
    """Return whether a variable's text may be a pattern that a loop has stored, as `*.py` of `for f in *.py`."""
    return not re.search(r"\s", text)


def _to_stored(value: Value) -> str:
    """Return the text for a loop's variable. A pattern with spaces would pass for plain text, so it is unknown."""
    return UNKNOWN if value.is_pattern and not _may_be_glob(value.text) else value.text


def _apply_modifier(text: str, modifier: str) -> str:
    """Return the value of `${name...}` for a variable with this text. Only the most common modifiers are known."""
    if not modifier:
        return text
    # `${dir:-build}` is the variable's own value if that is not empty.
    if modifier.startswith((":-", ":?")) and text and UNKNOWN not in text:
        return text
    # A part of a number or hash, such as `${sha:0:7}` or `${PIPESTATUS[0]}`, is as harmless as the whole.
    selects_part = modifier[0] in ":[" and modifier[1:2].isdigit()
    if modifier == "length" or (text == SAFE_WORD and selects_part):
        return SAFE_WORD
    if UNKNOWN in text or SEPARATOR in text:
        return UNKNOWN
    if modifier == "##*/":  # `${path##*/}` is the last name of a path
        return text.rpartition("/")[2]
    suffix = modifier[1:]
    if re.fullmatch(r"%\.\w+", modifier) and text.endswith(suffix):  # `${file%.py}` removes the ending
        return text.removesuffix(suffix)
    return UNKNOWN


def _expand_braces(text: str) -> list[str]:
    """Expand `{a,b}` and `{1..3}`, which are written with placeholders. Nested braces give unknown words."""
    if _OPEN not in text:
        return [text]
    # The pieces alternate between text outside and inside braces: `a{b,c}d` gives `a`, `b,c` and `d`.
    pieces = _BRACES.split(text)
    outside = "".join(pieces[::2])
    has_outer_list = _CLOSE in outside.partition(_OPEN)[2].partition(_COMMA)[2]
    has_stray_brace = len(pieces) > 1 and (_OPEN in outside or _CLOSE in outside)
    if has_outer_list or has_stray_brace:
        return [UNKNOWN, UNKNOWN]

    choices = []
    for index, piece in enumerate(pieces):
        if index % 2 == 0:
            choices.append([piece])
        elif _COMMA in piece:
            choices.append(piece.split(_COMMA))
        elif re.fullmatch(r"[0-9]+\.\.[0-9]+", piece):  # one placeholder stands for all numbers of `{1..100}`
            choices.append([SAFE_WORD])
        else:  # another range, such as `{a..z}`
            choices.append([UNKNOWN])
    if math.prod(map(len, choices)) > WORDS_MAX:
        raise TooLong
    return ["".join(choice) for choice in product(*choices)]
