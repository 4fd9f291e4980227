"""The effects of a shell command, from its text alone. Pure.

It follows the command as bash would, but through every branch, with what is known of variables and of the working
folder (abstract interpretation). Whatever is not known when it matters becomes an effect with the tag `unknown`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations, product
from typing import Final, NamedTuple

from sluicegate.policies.calls import shell_syntax as syntax
from sluicegate.policies.calls.files import Place
from sluicegate.policies.calls.invocations import Context, Folders, InvocationReader, TooLong
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.programs import SAFE_WORD, UNKNOWN, Value
from sluicegate.policies.calls.shell_outputs import SEPARATOR, Stream
from sluicegate.schemas.effects import Effect

FOLDERS_MAX: Final = 8
"""With more possible working folders, the folder counts as unknown."""
WORDS_MAX: Final = 256
"""How many words one word may expand to."""
PARSED_CHARS_MAX: Final = 4 * syntax.CHARS_MAX
"""How much text one call may parse and build, with the scripts that it hands to other shells."""
OPERATORS_PER_WORK_UNIT: Final = 1_000
"""With syntax errors, the parser's time grows with the square of the operators. About 1,500 are too much work."""

_OPERATOR: Final = re.compile(r"[|&;(`]|\$[{\[]|=\[|<<")
_OPEN, _COMMA, _CLOSE, _EMPTY = "\ue003", "\ue004", "\ue005", "\ue006"
"""Unquoted braces and commas, and the mark of quotes, which keeps an empty word."""
_MARK_BRACES: Final = str.maketrans("{,}", _OPEN + _COMMA + _CLOSE)
_UNMARK: Final = str.maketrans(_OPEN + _COMMA + _CLOSE, "{,}", _EMPTY)
_BRACES: Final = re.compile(f"{_OPEN}([^{_OPEN}{_CLOSE}]*(?:{_COMMA}|\\.\\.)[^{_OPEN}{_CLOSE}]*){_CLOSE}")
_ASSIGNED_NAME: Final = re.compile(r"([A-Za-z_]\w*)(\+?)=", re.ASCII)
_WILDCARD: Final = re.compile(r"[*?\[]")
_NUMBER: Final = re.compile(rf"-?[0-9{SAFE_WORD}]+")
_SAFE_WORD_VARIABLES: Final = frozenset("? $ ! # RANDOM SECONDS LINENO UID PPID USER PIPESTATUS".split())
_NUMERIC_TESTS: Final = frozenset("-eq -ne -lt -le -gt -ge".split())
_KINDS_WHEN_EMPTY: Final = ("secrets", "gate_settings", "option_name", "unknown_value")
"""What counts if an expansion is empty. Otherwise every missing argument, as in `ps -p $!`, would make a call wait."""
_HARMLESS_SET: Final = re.compile(r"[-+][euxv]+|[-+][eux]*o|pipefail|errexit|nounset|xtrace")


class _State(NamedTuple):
    """What is known between two commands. A variable that is not listed has an unknown value."""

    folders: Folders
    variables: Mapping[str, str]

    def assign(self, name: str, text: str) -> _State:
        return _State(self.folders, {**self.variables, name: text})


class _Outcome(NamedTuple):
    """The states after a success and after a failure; None if the shell has exited then."""

    succeeded: _State | None
    failed: _State | None
    output: Stream | None = None


def _merge(*states: _State | None) -> _State | None:
    """Return what is known after any of these states."""
    present = [state for state in states if state is not None]
    if not present or all(state is present[0] for state in present):
        return present[0] if present else None
    folders = frozenset().union(*(state.folders for state in present))
    variables = {}
    for name in {name for state in present for name in state.variables}:
        texts = {state.variables.get(name, UNKNOWN) for state in present}
        variables[name] = texts.pop() if len(texts) == 1 else SAFE_WORD if all(map(_is_count, texts)) else UNKNOWN
    return _State(folders if len(folders) <= FOLDERS_MAX else frozenset([None]), variables)


def _is_count(text: str) -> bool:
    return text == SAFE_WORD or text.isdigit()


def read_shell(text: str, knowledge: Knowledge, place: Place) -> list[Effect]:
    """Return the effects of a command, with their positions in its text. Raises nothing."""
    return _ShellReader(knowledge, place).read(text)


class _ShellReader:
    def __init__(self, knowledge: Knowledge, place: Place) -> None:
        self._knowledge, self._place = knowledge, place
        self._programs = InvocationReader(knowledge, place, self._read_inner_script)
        self._outer: Value | None = None
        """The word that holds the script being read, if another shell was given one."""
        self._depth = self._chars = 0
        self._visited: list[_State] = []
        """The state after each command so far, since a loop can end after any of them."""
        self._option_words: set[tuple[Value | None, int]] = set()
        """Where the words are that become options while no expansion is empty."""

    def read(self, text: str) -> list[Effect]:
        try:
            self._read_script(text, frozenset([self._place.cwd]))
            self._read_with_empty_expansions(text)
        except TooLong:
            self._programs.add("too_long", Value(""))
        return [*self._programs.effects]

    def _read_with_empty_expansions(self, text: str) -> None:
        """Read the call again for each choice of expansions that are empty. The limit on work bounds their number.

        `grep -r x $(git ls-files -m)` searches the working folder if no file has changed.
        """
        programs, effects = self._programs, self._programs.effects
        places = [*programs.uncertain]
        try:
            for count in range(1, len(places) + 1):
                for programs.emptied in combinations(places, count):
                    programs.effects = {}
                    self._read_script(text, frozenset([self._place.cwd]))
                    effects |= {effect: None for effect in programs.effects if effect.kind in _KINDS_WHEN_EMPTY}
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
            self._run_block(block, _State(folders, {}), None)

    def _read_inner_script(self, script: Value, context: Context) -> None:
        outer, depth = self._outer, self._depth
        self._outer, self._depth = script, context.depth
        self._read_script(script.text, context.folders)
        self._outer, self._depth = outer, depth

    def _count_chars(self, count: int) -> None:
        self._chars += count
        if self._chars > PARSED_CHARS_MAX:
            raise TooLong

    def _locate(self, text: str, start: int, end: int, *, is_pattern: bool = False) -> Value:
        return Value(text, *((start, end) if self._outer is None else self._outer[1:3]), is_pattern)

    # --- control flow

    def _run_block(self, block: syntax.Block, state: _State, stdin: Stream | None) -> _Outcome:
        """Follow statements. Those after an `exit` are checked too, but do not change the resulting state."""
        outcome, has_exited = _Outcome(state, state), False
        self._depth += 1
        if self._depth > 2 * syntax.DEPTH_MAX:
            raise TooLong
        for statement in block:
            outcome = self._run_statement(statement, state, stdin)
            if statement.is_background:
                outcome = _Outcome(state, state)
            after = _merge(outcome.succeeded, outcome.failed)
            has_exited, state = has_exited or after is None, after or state
        self._depth -= 1
        return (
            _Outcome(None, None) if has_exited else outcome._replace(output=outcome.output if len(block) == 1 else None)
        )

    def _run_statement(self, statement: syntax.Statement, state: _State, stdin: Stream | None) -> _Outcome:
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
        outcome = _Outcome(state, state, stdin)
        has_input = self._programs.has_input
        for index, command in enumerate(pipeline.commands):
            self._programs.has_input = has_input or index > 0 or any("<" in sign for sign, _ in command.redirects)
            if isinstance(command, syntax.Simple):
                outcome = self._run_simple(command, state, outcome.output)
            else:
                outcome = self._run_compound(command, state, outcome.output)
        self._programs.has_input = has_input
        if len(pipeline.commands) > 1:  # zsh runs the last command in the shell itself, and bash does not
            either = _merge(state, outcome.succeeded, outcome.failed)
            outcome = _Outcome(either, either, outcome.output)
        self._visited += [after for after in outcome[:2] if isinstance(after, _State) and after is not state]
        return _Outcome(outcome.failed, outcome.succeeded) if pipeline.is_negated else outcome

    def _run_compound(self, command: syntax.Compound, state: _State, stdin: Stream | None) -> _Outcome:
        stdin, _ = self._redirect(command.redirects, state, stdin)
        # We cannot tell which command reads which part, so only a list of paths stays known.
        stdin = stdin if stdin is not None and stdin.is_list else None
        ends: list[_State | None] = [state]
        if command.kind == "group":
            outcome = self._run_block(command.blocks[0], state, stdin)
            return _Outcome(outcome.succeeded, _merge(outcome.failed, state if command.redirects else None))
        if command.kind == "subshell":
            self._run_block(command.blocks[0], state, stdin)
        elif command.kind == "if":
            ends = self._run_if(command.blocks, state, stdin) + [state] * bool(command.redirects)
        elif command.kind == "case":
            self._expand_all(command.words, state)
            ends += [
                end
                for block in command.blocks
                for end in self._run_block(block, state, stdin)[:2]
                if isinstance(end, _State)
            ]
        else:
            ends = [self._run_loop(command, state, stdin)]
        after = _merge(*ends)
        return _Outcome(after, after)

    def _run_if(self, blocks: Sequence[syntax.Block], state: _State, stdin: Stream | None) -> list[_State | None]:
        ends: list[_State | None] = []
        for condition, body in zip(blocks[::2], blocks[1::2], strict=False):
            tested = self._run_block(condition, state, stdin)
            outcome = self._run_block(body, tested.succeeded or state, stdin)
            ends += [outcome.succeeded, outcome.failed]
            state = tested.failed or state
        otherwise = self._run_block(blocks[-1], state, stdin) if len(blocks) % 2 else _Outcome(state, state)
        return [*ends, otherwise.succeeded, otherwise.failed]

    def _run_loop(self, loop: syntax.Compound, state: _State, stdin: Stream | None) -> _State:
        """Follow a loop until the state at its top stops changing."""
        values = [*dict.fromkeys(self._expand_all(loop.words, state))] if loop.words else [Value(UNKNOWN)]
        while True:
            first = len(self._visited)
            for value in values if loop.kind == "for" else ():
                self._programs.check_variable(loop.variable, value, None)
                self._run_block(loop.blocks[0], state.assign(loop.variable, _to_stored(value)), stdin)
            if loop.kind == "while":
                tested = self._run_block(loop.blocks[0], state, stdin)
                self._run_block(loop.blocks[1], _merge(tested.succeeded, tested.failed) or state, stdin)
            widened = _merge(state, *self._visited[first:]) or state
            widened = widened.assign(loop.variable, UNKNOWN) if loop.variable else widened
            if widened == state or (first == len(self._visited)):
                return widened
            state = _State(widened.folders | ({None} & state.folders), widened.variables)

    # --- simple commands

    def _run_simple(self, command: syntax.Simple, state: _State, stdin: Stream | None) -> _Outcome:
        self._programs.charge_work(1 + len(command.words) // 8 + len(state.variables) // 16)
        count = next((at for at, word in enumerate(command.words) if not _match_assignment(word)), len(command.words))
        is_export = command.words[count : count + 1] != [] and command.words[count].parts == [("export", False)]
        assigned = state
        for word in command.words[:count]:
            assigned = self._assign(word, assigned, is_exported=count < len(command.words))
        stdin, is_output_changed = self._redirect(command.redirects, _merge(state, assigned) or state, stdin)
        if is_export:
            assigned = self._export(command.words[count + 1 :], state)
        if count == len(command.words) or is_export:
            return _Outcome(assigned, _merge(state, assigned) if command.redirects else assigned)
        if command.is_conditional or command.words[count].parts in ([("[", False)], [("test", False)]):
            self._check_test(command.words[count + 1 :], state, is_conditional=command.is_conditional)
            return _Outcome(state, state)
        words = self._expand_all(command.words[count:], state)
        if not words or count:  # without a program, and for some built-in ones, the assignments stay
            state = _merge(state, assigned) or state
        outcome = self._run_built_in(words, state, stdin, may_fail=bool(command.redirects)) if words else None
        if outcome is not None or not words:
            return outcome or _Outcome(state, state)
        output = self._programs.read(words, Context(state.folders, stdin, self._depth))
        if output is not None and any(sign.lstrip("0123456789") == "<" for sign, _ in command.redirects):
            output = output._replace(may_be_empty=True)  # the file may be missing
        if words[0].text in ("source", "."):
            state = _State(state.folders, {})
        return _Outcome(state, state, None if is_output_changed or count else output)

    def _run_built_in(
        self, words: Sequence[Value], state: _State, stdin: Stream | None, *, may_fail: bool
    ) -> _Outcome | None:
        """Follow a command that changes the shell itself. Return None for any other, and for an unknown usage."""
        name, arguments = words[0].text, [word.text for word in words[1:]]
        if name in ("cd", "pushd", "popd") and len(arguments) <= 1:
            target = arguments[0] if arguments else "~" if name == "cd" else "-"
            is_known = name != "popd" and not target.startswith(("-", "+")) and "**" not in target
            return _Outcome(
                state._replace(folders=self._programs.resolve(target if is_known else UNKNOWN, state.folders)), state
            )
        if name == "exit" and not may_fail and all(map(_is_count, arguments)) and len(arguments) <= 1:
            return _Outcome(None, None)
        if name == "pwd" and not arguments:
            folder = next(iter(state.folders)) if len(state.folders) == 1 else None
            return _Outcome(state, state, None if folder is None or may_fail else Stream(folder))
        if name == "set" and arguments and all(map(_HARMLESS_SET.fullmatch, arguments)):
            return _Outcome(state, state)
        names = [word for word in words[1:] if word.text != "-r"]
        if name in ("read", "unset") and all(word.text.isidentifier() for word in names):
            is_line = (
                name == "read"
                and len(names) == 1
                and stdin is not None
                and stdin.is_list
                and SEPARATOR not in stdin.text
            )
            for word in names:
                self._programs.check_variable(word.text, word._replace(text=UNKNOWN), None)
                state = state.assign(word.text, stdin.text if stdin is not None and is_line else UNKNOWN)
            return _Outcome(state, state)
        return None

    def _assign(self, word: syntax.Word, state: _State, *, is_exported: bool) -> _State:
        first = word.parts[0]
        assert isinstance(first, syntax.Text)
        name = _ASSIGNED_NAME.match(first.text)
        assert name is not None
        rest = syntax.Word([first._replace(text=first.text[name.end() :]), *word.parts[1:]], word.start, word.end)
        value = self._expand_whole(rest, state)
        if name[2]:
            value = value._replace(text=state.variables.get(name[1], UNKNOWN) + value.text)
        self._programs.check_variable(name[1], value, state.folders if is_exported else None)
        return state.assign(name[1], value.text)

    def _export(self, words: Sequence[syntax.Word], before: _State) -> _State:
        state = before
        for word in words:
            name = self._expand_whole(word, before) if not _match_assignment(word) else None
            if name is None:  # all words are expanded before the first is assigned
                changed = self._assign(word, before, is_exported=True).variables
                state = _State(
                    state.folders,
                    {**state.variables, **{k: v for k, v in changed.items() if before.variables.get(k) is not v}},
                )
            elif name.text.isidentifier():
                value = name._replace(text=state.variables.get(name.text, UNKNOWN))
                self._programs.check_variable(name.text, value, state.folders)
            else:
                self._programs.add("unknown_usage", name, f"export {name.text}")
        if not words:
            self._programs.add("secrets", self._locate("export", 0, 0))
        return state

    def _check_test(self, words: Sequence[syntax.Word], state: _State, *, is_conditional: bool) -> None:
        """Check `test`. With `-v`, and in `[[` with numbers, bash evaluates a subscript such as `a[$(command)]`."""
        values: list[Value] = []
        for word in words:
            hides_value = bool(values) and values[-1].text in ("-z", "-n")
            values += self._expand(word, state, splits=not is_conditional, may_reveal=not hides_value)
        for before, value, after in zip([None, *values], values, [*values[1:], None], strict=False):
            may_be_option = value.text in ("-v", "-R") or (not is_conditional and value.text.startswith(UNKNOWN))
            has_subscript = after is not None and (UNKNOWN in after.text or "[" in after.text or after.is_pattern)
            operands = [operand for operand in (before, after) if operand is not None]
            is_numeric = is_conditional and value.text in _NUMERIC_TESTS
            if (may_be_option and has_subscript) or (
                is_numeric and not all(_NUMBER.fullmatch(o.text) for o in operands)
            ):
                self._programs.add("unknown_value", value)

    def _redirect(
        self, redirects: Iterable[syntax.Redirect], state: _State, stdin: Stream | None
    ) -> tuple[Stream | None, bool]:
        """Record the effects of redirections. Return the input, and whether the output is not the command's own."""
        is_output_changed = False
        for written, word in redirects:
            operator = written.lstrip("0123456789")
            is_input = written.removesuffix(operator).lstrip("0") == "" and (operator[0] == "<" or written != operator)
            stdin = None if is_input else stdin
            if operator.startswith("<<"):
                text = self._expand_whole(word, state).text
                stdin = (
                    Stream(text)
                    if is_input and operator != "<<-"
                    else Stream(re.sub(r"(?m)^\t+", "", text))
                    if is_input
                    else stdin
                )
                continue
            for value in self._expand(word, state):
                is_output_changed |= operator != "<" and (written, value.text) != ("2>", "/dev/null")
                if not (operator.endswith("&") and (value.text.isdigit() or value.text == "-")):
                    path = value._replace(text="./-") if value.text == "-" else value
                    self._programs.touch(
                        "read" if operator == "<" else "write", path, state.folders, creates=operator != "<"
                    )
                    if operator == "<" and path.text:  # a folder that is open can be searched as `/dev/stdin`
                        self._programs.check_parent(path, state.folders)
        return stdin, is_output_changed

    # --- expansion

    def _expand_all(self, words: Iterable[syntax.Word], state: _State) -> list[Value]:
        return [value for word in words for value in self._expand(word, state)]

    def _expand_whole(self, word: syntax.Word, state: _State) -> Value:
        return self._expand(word, state, splits=False)[0]

    def _expand(self, word: syntax.Word, state: _State, *, splits: bool = True, may_reveal: bool = True) -> list[Value]:
        """Return the words that a word becomes. Without ``splits`` it is exactly one, as in an assignment."""
        pieces, is_pattern = [], False
        for index, part in enumerate(word.parts):
            if isinstance(part, syntax.Text):
                is_plain = splits and not part.is_quoted
                pieces.append(part.text.translate(_MARK_BRACES) if is_plain else part.text + _EMPTY * part.is_quoted)
                is_pattern = is_pattern or (is_plain and _WILDCARD.search(part.text) is not None)
                continue
            text, _, may_be_empty = self._evaluate(part, word, state, may_reveal=may_reveal)
            text = "" if may_be_empty and self._programs.is_emptied((self._outer, word.start, index)) else text
            self._count_chars(len(text))
            is_pattern = is_pattern or (
                _WILDCARD.search(text) is not None and (SEPARATOR in text or not _is_quoted(part) or _may_be_glob(text))
            )
            if splits and (
                not _is_quoted(part) or (isinstance(part, syntax.Variable) and "@" in part.name + part.modifier)
            ):
                text = re.sub(r"[ \t\n]+", SEPARATOR, text).replace(UNKNOWN, UNKNOWN + SEPARATOR + UNKNOWN)
            pieces.append(text)
        joined = "".join(pieces)
        texts = (
            [field for text in _expand_braces(joined) for field in text.split(SEPARATOR) if field]
            if splits
            else [joined]
        )
        self._programs.charge_work(len(texts) // 4)
        found = [self._locate(text.translate(_UNMARK), word.start, word.end, is_pattern=is_pattern) for text in texts]
        for option in (value for value in found if value.text.startswith("-")):
            if not self._programs.emptied:
                self._option_words.add((self._outer, word.start))
            elif (self._outer, word.start) not in self._option_words:  # such as `$(seq 0)-rf`
                self._programs.add("unknown_value", option)
        return found

    def _evaluate(self, part: syntax.Part, word: syntax.Word, state: _State, *, may_reveal: bool) -> Stream:
        if isinstance(part, syntax.Substitution):
            output = self._run_block(part.body, state, None).output
            if part.is_file or output is None:
                return Stream("/dev/stdin" if part.is_file else UNKNOWN)
            return output._replace(text=output.text.rstrip("\n"))
        if isinstance(part, syntax.Arithmetic):
            for name in part.names:  # bash evaluates a variable's text as an expression, with its substitutions
                if not _NUMBER.fullmatch(self._get_variable(name, state)):
                    self._programs.add("unknown_value", self._locate(name, word.start, word.end))
            return Stream(SAFE_WORD)
        assert isinstance(part, syntax.Variable)
        hides_value = part.modifier == "length" or part.modifier.startswith((":+", "+")) or not may_reveal
        # After `false && A_TOKEN=x`, it may still have the environment's value.
        is_inherited = state.variables.get(part.name, UNKNOWN) == UNKNOWN
        if not hides_value and is_inherited and self._knowledge.matches_variable("secret", part.name):
            self._programs.add("secrets", self._locate(f"${part.name}", word.start, word.end))
        text = _modify(self._get_variable(part.name, state), part.modifier)
        return Stream(text, may_be_empty=text == SAFE_WORD and (part.name == "!" or part.modifier[:1] in (":", "[")))

    def _get_variable(self, name: str, state: _State) -> str:
        if name in state.variables:
            return state.variables[name]
        if name == "PWD" and len(state.folders) == 1:
            return next(iter(state.folders)) or UNKNOWN
        folders = {"HOME": self._place.home, "TMPDIR": "/tmp"}  # noqa: S108
        return SAFE_WORD if name in _SAFE_WORD_VARIABLES else folders.get(name, UNKNOWN)


def _match_assignment(word: syntax.Word) -> bool:
    first = word.parts[0]
    return isinstance(first, syntax.Text) and not first.is_quoted and _ASSIGNED_NAME.match(first.text) is not None


def _is_quoted(part: syntax.Part) -> bool:
    return not isinstance(part, syntax.Arithmetic) and part.is_quoted


def _may_be_glob(text: str) -> bool:
    """Return whether a variable's text may be a pattern that a loop has stored, as `*.py` of `for f in *.py`."""
    return not re.search(r"\s", text)


def _to_stored(value: Value) -> str:
    """Return a loop's value as a variable holds it. A pattern with blanks could not be told from plain text."""
    return UNKNOWN if value.is_pattern and not _may_be_glob(value.text) else value.text


def _modify(text: str, modifier: str) -> str:
    """Return the value of `${name...}`."""
    if not modifier or (modifier.startswith((":-", ":?")) and text and UNKNOWN not in text):
        return text
    if modifier == "length" or (text == SAFE_WORD and modifier[0] in ":[" and modifier[1:2].isdigit()):
        return SAFE_WORD
    if UNKNOWN in text or SEPARATOR in text:
        return UNKNOWN
    if modifier == "##*/":
        return text.rpartition("/")[2]
    is_literal_suffix = re.fullmatch(r"%\.\w+", modifier) is not None
    return text.removesuffix(modifier[1:]) if is_literal_suffix and text.endswith(modifier[1:]) else UNKNOWN


def _expand_braces(text: str) -> list[str]:
    """Expand `{a,b}` and `{1..3}`. Nested braces give unknown words."""
    if _OPEN not in text:
        return [text]
    pieces = _BRACES.split(text)
    outside = "".join(pieces[::2])
    if re.search(f"{_OPEN}.*{_COMMA}.*{_CLOSE}", outside, re.DOTALL) or (
        len(pieces) > 1 and {_OPEN, _CLOSE} & {*outside}
    ):
        return [UNKNOWN, UNKNOWN]
    choices, count = [], 1
    for index, piece in enumerate(pieces):
        is_range = index % 2 and _COMMA not in piece
        numbers = SAFE_WORD if re.fullmatch(r"[0-9]+\.\.[0-9]+", piece) else UNKNOWN
        choices.append([numbers] if is_range else piece.split(_COMMA) if index % 2 else [piece])
        count *= len(choices[-1])
    if count > WORDS_MAX:
        raise TooLong
    return ["".join(choice) for choice in product(*choices)]
