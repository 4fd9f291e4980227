"""Parse a shell command into the small tree that `shell.py` evaluates. Pure.

If our parser read a command differently than bash, an agent could hide a second command in what looks like plain text.
This module therefore either reads a command as bash does, or raises `Unreadable`:

    >>> (statement,) = parse_shell("make && rm -r $dir")
    >>> [pipeline.operator for pipeline in statement.pipelines]
    ['', '&&']
    >>> statement.pipelines[1].commands[0].words[2].parts
    [Variable(name='dir', modifier='', is_quoted=False)]
    >>> parse_shell("names=(a b)")  # arrays are not supported
    Traceback (most recent call last):
    sluicegate.policies.calls.shell_syntax.Unreadable: 6

tree-sitter-bash finds the structure. It is made for editors, so it misreads some commands without reporting an error:
backticks in a here-document, a line continuation inside a word, words after a redirection, and the precedence of `&&`
and `|` around a redirection. Its tree is therefore not trusted alone. A cursor moves through the text once and scans
words and the gaps between tokens by bash's own rules. The cursor must arrive exactly at each token of the tree.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.policies.parsing.work import spend

if TYPE_CHECKING:
    from tree_sitter import Language, Node

CHARS_MAX: Final = 30_000
"""The length of the longest command that is parsed."""
DEPTH_MAX: Final = 20
"""How deeply commands may be nested."""
PASSES_MAX: Final = 20
"""How often the parser may read a command. It reads a real script once or twice, but 2 kB of `)$` 1,457 times."""
CHUNK_BYTES: Final = 64
HEREDOCS_MAX: Final = 24
DELIMITER_CHARS_MAX: Final = 32
"""With these two limits, the delimiters fit the 1,024 bytes in which the parser's C code saves its state."""

_FORBIDDEN: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f\ud800-\udfff\ue000-\ue0ff]")
"""Finds control characters, invalid Unicode, and the private characters that this package uses as placeholders."""
_NOT_ASCII: Final = re.compile(r"[^\x00-\x7f]")
_HEREDOC_START: Final = re.compile(r"(?<!<)<<(?!<)-?\s*((?:\\.|'[^'\n]*'|\"[^\"\n]*\"|[^\s])*)", re.DOTALL)
"""Finds anything that may start a here-document, such as `<<EOF` or `<<- 'END'`, and captures its delimiter."""
_DELIMITER: Final = re.compile(r"""'([\w. -]+)'|"([\w. -]+)"|\\([\w.-]+)|([\w.-]+)""", re.ASCII)
r"""Matches the supported spellings of a delimiter: `'EOF'`, `"EOF"`, `\EOF` and `EOF`."""
_BLANKS: Final = re.compile(r"(?:[ \t]|\\\n)*")
"""Matches spaces, tabs and line continuations (a backslash at the end of a line)."""
_REDIRECT: Final = re.compile(r"&>>?|(?:[0-9]+(?=[<>]))?(?:<<<|<<-?|>>|>\||>&|<&|<>|>(?!\()|<(?!\())")
"""Matches the operator of a redirection, such as `>`, `2>>`, `&>` or `<<<`, but not the start of `<(ls)`."""
_PLAIN: Final = re.compile(r"[^\s|&;()<>\\'\"$`]+", re.ASCII)
"""Matches unquoted characters up to the next space, operator, quote or expansion, such as `src/*.py`."""
_QUOTED_PLAIN: Final = re.compile(r'[^\\"$`]+')
"""Matches characters that have no special meaning inside double quotes."""
_NAME: Final = re.compile(r"[A-Za-z_]\w*|[0-9?$!#@*-]", re.ASCII)
"""Matches the name after a `$`: `HOME`, `1` or `?`."""
_EXPANSION: Final = re.compile(
    r"\$\{(?P<length>#(?=\w))?(?P<name>[A-Za-z_]\w*|[0-9]+|[?$!#@*])"
    r"(?P<modifier>\[[0-9@*]\]|(?::?[-+?]|##?|%%?|//?)[\w ./*:,=+@%~-]*|(?::[0-9]+){1,2}|\^\^?|,,?)?\}",
    re.ASCII,
)
"""Matches `${name}` with at most one simple modifier: `${#a}`, `${a[0]}`, `${a:-x}`, `${a%.py}`, `${a:0:7}`."""
_ARITHMETIC: Final = re.compile(r"\$\(\(((?:[\w\s$+*/%-]|\([\w\s$+*/%-]*\)(?<!\$\())*)\)\)", re.ASCII)
"""Matches arithmetic without assignments or substitutions, such as `$((count + 1))`."""
_ARITHMETIC_SIDE_EFFECT: Final = re.compile(r"\+\+|--|\$(?![A-Za-z_])|[\w$]\$")
"""Finds what changes a variable (`i++`), or reads one whose name we cannot tell (`$1`, `a$b`)."""
_ANSI_C: Final = re.compile(r"\$'((?:[^'\\]|\\[nt])*)'")
r"""Matches `$'a\tb'`. Other escapes than `\n` and `\t` are refused, because `$'\x72m'` spells `rm`."""
_FUNCTION_HEAD: Final = re.compile(
    r"(?P<keyword>function[ \t]+)?(?P<name>[A-Za-z_][\w-]*)(?P<parentheses>[ \t]*\([ \t]*\))?", re.ASCII
)
"""Matches what precedes the body of a function: `name()`, `function name` or `function name()`."""
_WORD_END: Final = " \t\n|&;()<>"
_TERMINATORS: Final = (";", "&")
_TEST_OPERATOR: Final = re.compile(r"&&|\|\|")
_LONGER_OPERATORS: Final = {"(": "(", "&": "&>|;"}
"""The characters that would turn an operator into another, as in `((` and `&>`. For all others they are `&|;`."""


class Unreadable(Exception):
    """The command has a syntax error, or syntax that we do not support. ``position`` is an index into the text."""

    def __init__(self, position: int) -> None:
        super().__init__(position)
        self.position = position


class Text(NamedTuple):
    """Characters of a word. In an unquoted text, wildcards, braces and `~` have a meaning."""

    text: str
    is_quoted: bool


class Variable(NamedTuple):
    """`$name` or `${name...}`. ``modifier`` is what follows the name, or `length` for `${#name}`."""

    name: str
    modifier: str
    is_quoted: bool


class Substitution(NamedTuple):
    """`$(...)`, or with ``is_file`` `<(...)`."""

    body: Block
    is_quoted: bool
    is_file: bool = False


class Arithmetic(NamedTuple):
    """`$((...))` with the variables that it reads."""

    names: tuple[str, ...]


Part = Text | Variable | Substitution | Arithmetic


@dataclass(slots=True)
class Word:
    """A word before its expansion, and where it is in the text."""

    parts: list[Part]
    start: int
    end: int


class Redirect(NamedTuple):
    """A redirection such as `2>`. The word of a here-document is its body."""

    operator: str
    word: Word


class Simple(NamedTuple):
    """A simple command. Its first words may be assignments."""

    words: list[Word]
    redirects: list[Redirect]
    is_conditional: bool = False
    """Whether it is `[[ ... ]]`."""


class Compound(NamedTuple):
    """A compound command. ``kind`` is `subshell`, `group`, `if`, `while`, `for` or `case`.

    For `if`, the ``blocks`` are conditions and bodies in turn, followed by the `else` block if there is one. For
    `while` they are the condition and the body, for `case` the branches, and otherwise only the body. ``words`` are the
    values of `for`, or the value and the patterns of `case`. ``variable`` is the variable of `for`.
    """

    kind: str
    blocks: list[Block]
    words: list[Word]
    redirects: list[Redirect]
    variable: str = ""


@dataclass(slots=True, eq=False)
class Function:
    """The definition of a function. The redirections of ``body`` apply to each call. ``start`` is the name's index."""

    name: str
    start: int
    body: Compound
    may_run_at_once: bool
    """Whether a shell without the keyword `function`, such as dash, takes the lines of the body for commands."""


class Pipeline(NamedTuple):
    """Commands joined by `|`. ``operator`` joins it to the one before: `&&`, `||`, or empty for the first."""

    operator: str
    is_negated: bool
    commands: list[Simple | Compound | Function]


class Statement(NamedTuple):
    """Pipelines joined by `&&` and `||`."""

    pipelines: list[Pipeline]
    is_background: bool


Block = list[Statement]


@dataclass(slots=True)
class _Item:
    """An operator, or a command with its redirections up to ``end``."""

    node: Node
    end: int


@dataclass(slots=True)
class _Heredoc:
    """A here-document whose body is filled in when the cursor reaches the end of the line."""

    delimiter: str
    is_quoted: bool
    strips_tabs: bool
    body: Word = field(default_factory=lambda: Word([], 0, 0))


@cache
def _load_language() -> Language:
    import tree_sitter
    import tree_sitter_bash

    return tree_sitter.Language(tree_sitter_bash.language())


def parse_shell(text: str) -> Block:
    """Parse a command of at most `CHARS_MAX` characters. Raises Unreadable."""
    forbidden = _FORBIDDEN.search(text)
    if forbidden is not None:
        raise Unreadable(forbidden.start())
    for number, heredoc in enumerate(_HEREDOC_START.finditer(text)):
        if number >= HEREDOCS_MAX or len(heredoc[1]) > DELIMITER_CHARS_MAX:
            raise Unreadable(heredoc.start())
    # Replace each character outside ASCII with one byte. The tree's byte offsets are then indexes into the text, and
    # the parser cannot take a Unicode space for a separator, which bash does not do either.
    source = _NOT_ASCII.sub("x", text).encode()
    return _Reader(text, _parse_tree(source)).read_program()


def _parse_tree(source: bytes) -> Node:
    """Return tree-sitter's tree. Raises Unreadable if it has an error, or if the parser reads the text too often."""
    from tree_sitter import Parser

    spend(5 * len(source))
    chunks_left = PASSES_MAX * (len(source) + 1_024) // CHUNK_BYTES

    def read_chunk(offset: int, _point: object) -> bytes:
        nonlocal chunks_left
        chunks_left -= 1
        return source[offset : offset + CHUNK_BYTES] if chunks_left >= 0 else b""

    root = Parser(_load_language()).parse(read_chunk).root_node
    if chunks_left < 0 or root.has_error:  # a text that was cut short may have no error
        raise Unreadable(0)
    return root


class _Reader:
    """A cursor that moves through the text along tree-sitter's tree. Each method consumes the text that it reads."""

    def __init__(self, text: str, root: Node) -> None:
        self._text, self._root = text, root
        self._position = self._depth = 0
        self._heredocs: list[_Heredoc] = []
        """The here-documents whose bodies begin after the next line break."""

    def _require(self, condition: object) -> None:
        """Raise Unreadable at the cursor unless the condition is true."""
        if not condition:
            raise Unreadable(self._position)

    def _get_char(self, index: int) -> str:
        """Return the character at an index, or an empty text before the start and after the end."""
        return self._text[index : index + 1]

    def read_program(self) -> Block:
        block = self._read_block(self._root.children)
        self._skip_to(len(self._text))
        self._require(not self._heredocs)
        return block

    # --- gaps and tokens

    def _skip_to(self, target: int) -> bool:
        """Move over blanks, comments and here-documents to the token at ``target``. Return whether a line ended."""
        text, has_break = self._text, False
        while True:
            self._skip_blanks()
            if self._position >= len(text) or text[self._position] not in "#\n":
                break
            if text[self._position] == "#":
                # `#` starts a comment only at the start of a word. If it follows other text, we refuse to guess.
                self._require(self._position == 0 or text[self._position - 1] in " \t\n;&|(")
                self._position = _find_line_end(text, self._position)
                continue
            self._position, has_break = self._position + 1, True
            heredocs, self._heredocs = self._heredocs, []
            for heredoc in heredocs:
                self._read_heredoc_body(heredoc)
        # A token of the tree may begin with the blanks in front of it.
        self._require(target <= self._position and _BLANKS.fullmatch(text[target : self._position].strip("\n")))
        return has_break

    def _skip_blanks(self) -> None:
        blanks = _BLANKS.match(self._text, self._position)
        assert blanks is not None
        # A line continuation alone separates nothing: `&\` and `&` on the next line are `&&`.
        has_only_continuations = bool(blanks[0]) and not blanks[0].replace("\\\n", "")
        before, after = self._get_char(self._position - 1), self._get_char(blanks.end())
        joins_tokens = has_only_continuations and before.strip() and after.strip()
        self._require(not joins_tokens)
        self._position = blanks.end()

    def _read_token(self, node: Node, *expected: str) -> bool:
        """Consume an operator or a keyword. Return whether a line break came before it."""
        has_break, token = self._skip_to(node.start_byte), node.type
        self._require(token in expected and self._text.startswith(token, self._position))
        before = self._get_char(self._position - 1)
        self._position += len(token)
        following = self._get_char(self._position)
        if token[0].isalpha() or token in "{}!":
            # A keyword must be a whole word: `{ls` is the name of a program.
            self._require(following in _WORD_END and before in _WORD_END)
        elif following and token not in (")", "`"):
            self._require(following not in _LONGER_OPERATORS.get(token, "&|;"))
        return has_break

    # --- statements

    def _read_block(self, nodes: Sequence[Node], closer: Node | None = None) -> Block:
        """Read statements. ``closer`` is a keyword after them, such as `fi`. It must follow a terminator."""
        self._depth += 1
        self._require(self._depth <= DEPTH_MAX)
        block: Block = []
        is_terminated = True
        for node in nodes:
            if node.type in _TERMINATORS:
                starts_line = self._read_token(node, *_TERMINATORS)
                self._require(not starts_line and not is_terminated)
                block[-1] = block[-1]._replace(is_background=node.type == "&")
                is_terminated = True
            elif node.type != "comment":
                starts_line = self._skip_to(node.start_byte)
                self._require(starts_line or is_terminated)
                block.append(self._read_statement(node))
                is_terminated = False
        if closer is not None:
            starts_line = self._skip_to(closer.start_byte)
            self._require(block and (starts_line or is_terminated))
        self._depth -= 1
        return block

    def _flatten(self, root: Node) -> list[_Item]:
        """Return the commands and operators of a statement in the order of the text.

        The tree's own grouping is dropped, because it is wrong around redirections, as in `a && b > log | c`.
        """
        items: list[_Item] = []
        stack: list[Node | int] = [root]
        while stack:
            node = stack.pop()
            if isinstance(node, int):
                # A redirection reaches up to this offset. It belongs to the command before it.
                items[-1].end = node
            elif node.type in ("list", "pipeline", "negated_command"):
                stack += reversed(node.children)
            elif node.type == "redirected_statement":
                if node.child_by_field_name("body") is None:
                    items.append(_Item(node, node.end_byte))
                stack += reversed([*_iter_redirected(node)])
            elif node.type != "comment":
                items.append(_Item(node, node.end_byte))
        return items

    def _read_statement(self, node: Node) -> Statement:
        pipelines, needs_command = [Pipeline("", False, [])], True
        for item in self._flatten(node):
            kind = item.node.type
            if kind == "!":
                self._read_token(item.node, "!")
                self._require(not pipelines[-1].commands and not pipelines[-1].is_negated)
                pipelines[-1] = pipelines[-1]._replace(is_negated=True)
            elif kind in ("&&", "||", "|", "|&"):
                starts_line = self._read_token(item.node, kind)
                self._require(not starts_line and not needs_command)
                if kind in ("&&", "||"):
                    pipelines.append(Pipeline(kind, False, []))
                needs_command = True
            else:
                self._require(needs_command)
                pipelines[-1].commands.append(self._read_command(item))
                needs_command = False
        self._require(not needs_command)
        return Statement(pipelines, False)

    def _read_command(self, item: _Item) -> Simple | Compound | Function:
        node = item.node
        self._skip_to(node.start_byte)
        if node.type == "function_definition":
            return self._read_function(node, item.end)
        if node.type in _SIMPLE_TYPES:
            is_conditional = node.type == "test_command" and self._text.startswith("[[", self._position)
            words, redirects = self._read_words(item.end, is_conditional=is_conditional)
            return Simple(words, redirects, is_conditional)
        return self._read_redirected_compound(node, item.end)

    def _read_function(self, node: Node, end: int) -> Function:
        """Read `name() { ...; }`, `name() ( ... )` or `function name { ...; }`."""
        head, body = _FUNCTION_HEAD.match(self._text, self._position), node.child_by_field_name("body")
        if head is None or body is None:
            raise Unreadable(self._position)
        has_braces = body.type == "compound_statement"
        self._require((has_braces or body.type == "subshell") if head["parentheses"] else has_braces)
        self._require(head["keyword"] or head["parentheses"])
        self._position = head.end()
        compound = self._read_redirected_compound(body, end)
        may_run_at_once = not head["parentheses"] and "\n" in self._text[head.end() : self._position]
        return Function(head["name"], head.start("name"), compound, may_run_at_once)

    def _read_redirected_compound(self, node: Node, end: int) -> Compound:
        compound = self._read_compound(node.type, [child for child in node.children if child.type != "comment"])
        words, redirects = self._read_words(end)
        # Only redirections may follow a compound command, as in `done < list`.
        self._require(not words)
        return compound._replace(redirects=redirects)

    def _read_compound(self, kind: str, children: list[Node]) -> Compound:
        if kind == "subshell":
            self._read_token(children[0], "(")
            block = self._read_block(children[1:-1])
            self._read_token(children[-1], ")")
            return Compound("subshell", [block], [], [])
        if kind == "compound_statement":
            return Compound("group", self._read_keyword_blocks(children, ("{", "}")), [], [])
        if kind == "if_statement":
            return Compound("if", self._read_keyword_blocks(children, ("if", "then", "elif", "else", "fi")), [], [])
        if kind == "while_statement":
            return Compound("while", self._read_keyword_blocks(children, ("while", "until", "do", "done")), [], [])
        if kind == "for_statement":
            return self._read_for(children)
        self._require(kind == "case_statement")
        return self._read_case(children)

    def _read_keyword_blocks(self, children: Sequence[Node], keywords: tuple[str, ...]) -> list[Block]:
        """Read the blocks between the keywords of a compound command."""
        nodes: list[Node] = []
        for child in children:
            if child.type in ("elif_clause", "else_clause", "do_group"):  # their keywords are one level down
                nodes += child.children
            else:
                nodes.append(child)
        keyword_indexes = [index for index, node in enumerate(nodes) if node.type in keywords]
        self._require(keyword_indexes and keyword_indexes[0] == 0 and keyword_indexes[-1] == len(nodes) - 1)
        blocks = []
        for start, end in pairwise(keyword_indexes):
            self._read_token(nodes[start], *keywords)
            blocks.append(self._read_block(nodes[start + 1 : end], nodes[end]))
        self._read_token(nodes[-1], keywords[-1])
        return blocks

    def _read_for(self, children: list[Node]) -> Compound:
        """Read `for name in a b; do ...; done`."""
        keyword, *head, body = children
        self._read_token(keyword, "for")
        head_words = [child for child in head if child.is_named or child.type == "in"]
        words, redirects = self._read_words(head_words[-1].end_byte)
        self._require(len(words) > 1 and not redirects and words[1].parts == [Text("in", False)])
        has_semicolon = head[-1].type == ";"
        if has_semicolon:
            self._read_token(head[-1], ";")
        starts_line = self._skip_to(body.start_byte)
        self._require(starts_line or has_semicolon)
        variable, _in, *values = words
        name = self._text[variable.start : variable.end]
        self._require(name.isidentifier())
        return Compound("for", self._read_keyword_blocks([body], ("do", "done")), values, [], name)

    def _read_case(self, children: list[Node]) -> Compound:
        """Read `case $x in a|b) ...;; esac`. Every branch must end with `;;`, so none falls through to the next."""
        self._read_token(children[0], "case")
        self._skip_blanks()
        words, blocks = [self._read_word()], []
        self._read_token(children[2], "in")
        for item in children[3:-1]:
            nodes = [node for node in item.children if node.type != "comment"]
            types = [node.type for node in nodes]
            self._require(item.type == "case_item" and ")" in types and types[-1] == ";;")
            body_start = types.index(")") + 1
            for node in nodes[:body_start]:
                if node.is_named:
                    self._skip_to(node.start_byte)
                    words.append(self._read_word())
                else:
                    self._read_token(node, "|", ")")
            blocks.append(self._read_block(nodes[body_start:-1]))
            self._read_token(nodes[-1], ";;")
        self._read_token(children[-1], "esac")
        return Compound("case", blocks, words, [])

    # --- words

    def _read_words(self, end: int, *, is_conditional: bool = False) -> tuple[list[Word], list[Redirect]]:
        """Read the words and redirections of one command, which the tree says ends at ``end``."""
        words: list[Word] = []
        redirects: list[Redirect] = []
        text = self._text
        # Between `[[` and `]]`, `&&` joins two tests and `<` is no redirection.
        is_in_brackets = is_conditional
        while True:
            self._skip_blanks()
            if self._position >= end:
                self._require(not is_in_brackets)
                return words, redirects
            if is_in_brackets and (operator := _TEST_OPERATOR.match(text, self._position)):
                self._position = operator.end()
            elif not is_in_brackets and (redirect := _REDIRECT.match(text, self._position)):
                self._position = redirect.end()
                redirects.append(self._read_redirect(redirect[0], end))
            else:
                self._require(is_in_brackets or not is_conditional)  # no word may follow `]]`
                word = self._read_word(end)
                words.append(word)
                if word.parts == [Text("]]", False)]:
                    is_in_brackets = False
                # In `{fd}>file`, bash assigns a variable.
                self._require(not text.startswith(("}>", "}<"), self._position - 1))

    def _read_redirect(self, operator: str, end: int) -> Redirect:
        """Read the file or the here-document after the operator of a redirection."""
        self._skip_blanks()
        if operator.lstrip("0123456789") in ("<<", "<<-"):
            return Redirect(operator, self._read_heredoc(operator))
        return Redirect(operator, self._read_word(end))

    def _read_word(self, end: int | None = None) -> Word:
        """Read one word, which must not reach beyond ``end``."""
        text, start = self._text, self._position
        parts: list[Part] = []
        self._require(not text.startswith("#", start))
        while self._position < len(text):
            if plain := _PLAIN.match(text, self._position):
                parts.append(Text(plain[0], False))
                self._position = plain.end()
            elif text.startswith("<(", self._position):
                parts.append(Substitution(self._read_substitution("<(", ")"), True, is_file=True))
            elif self._is_at_word_end(end):
                break
            else:
                self._read_quoting(text[self._position], parts)
        # Not supported: arrays such as `a=(1 2)`, patterns such as `!(x)`, and `>(command)`.
        self._require(parts and not text.startswith(("(", ">("), self._position))
        self._require(end is None or self._position <= end)
        # `<(command)` must be a whole word.
        has_file = any(isinstance(part, Substitution) and part.is_file for part in parts)
        self._require(len(parts) == 1 or not has_file)
        # Bash does not split the value of `$x` in `$x$`, unlike in other unquoted words.
        ends_in_lone_dollar = text[self._position - 1] == "$" and parts[-1] == Text("$", True)
        has_expansion = not all(isinstance(part, Text) for part in parts)
        self._require(not (ends_in_lone_dollar and has_expansion))
        return Word(parts, start, self._position)

    def _is_at_word_end(self, command_end: int | None) -> bool:
        char = self._text[self._position]
        if char == "`":
            # At the end of the command, a backtick closes the substitution that the command is in.
            return command_end is not None and self._position >= command_end
        if self._text.startswith("\\\n", self._position):
            # A line continuation ends a word only if the next line starts with a blank.
            return self._get_char(self._position + 2) in " \t"
        return char in _WORD_END

    def _read_quoting(self, char: str, parts: list[Part]) -> None:
        """Read the part of an unquoted word that begins with a backslash, a quote, `$` or a backtick."""
        text, start = self._text, self._position
        if char == "\\":
            self._require(self._get_char(start + 1) not in ("", "\n"))
            parts.append(Text(text[start + 1], True))
            self._position += 2
        elif char == "'":
            close = text.find("'", start + 1)
            self._require(close >= 0)
            parts.append(Text(text[start + 1 : close], True))
            self._position = close + 1
        elif char == '"':
            self._position += 1
            parts += self._read_quoted(len(text), is_heredoc=False)
            self._require(text.startswith('"', self._position))
            self._position += 1
        elif ansi_c := _ANSI_C.match(text, start):
            parts.append(Text(ansi_c[1].replace("\\n", "\n").replace("\\t", "\t"), True))
            self._position = ansi_c.end()
        else:
            self._require(not text.startswith(("$'", '$"'), start))
            parts.append(self._read_expansion(is_quoted=False))

    def _read_quoted(self, end: int, *, is_heredoc: bool) -> list[Part]:
        """Read the inside of double quotes, or the body of a here-document with an unquoted delimiter."""
        text = self._text
        parts: list[Part] = [Text("", True)]
        escapable = ("$", "`", "\\", "\n") if is_heredoc else ("$", "`", "\\", "\n", '"')
        while self._position < end and (is_heredoc or text[self._position] != '"'):
            char, following = text[self._position], self._get_char(self._position + 1)
            if plain := _QUOTED_PLAIN.match(text, self._position, end):
                parts.append(Text(plain[0], True))
                self._position = plain.end()
            elif char in "$`":
                parts.append(self._read_expansion(is_quoted=True))
            elif char == "\\" and following in escapable:
                # `\$` is `$`, and a line continuation disappears.
                parts.append(Text(following.strip("\n"), True))
                self._position += 2
            else:
                # Any other backslash stays, as in `"a\b"`. So does a double quote in a here-document.
                parts.append(Text(char, True))
                self._position += 1
        return parts

    def _read_expansion(self, *, is_quoted: bool) -> Part:
        """Read the part of a word that begins with `$` or a backtick."""
        text, start = self._text, self._position
        if text[start] == "`":
            close = text.find("`", start + 1)
            # Bash ends the substitution at the next backtick, even inside quotes, a comment or a here-document. It also
            # removes backslashes before it parses the inside.
            self._require(close >= 0 and not any(sign in text[start:close] for sign in "\\#<\n"))
            body = self._read_substitution("`", "`")
            self._require(self._position == close + 1)
            return Substitution(body, is_quoted)
        if arithmetic := _ARITHMETIC.match(text, start):
            self._require(not _ARITHMETIC_SIDE_EFFECT.search(arithmetic[1]))
            self._position = arithmetic.end()
            return Arithmetic(tuple(re.findall(r"\b[A-Za-z_]\w*", arithmetic[1])))
        self._require(not text.startswith(("$((", "$[", "$\\\n"), start))
        if text.startswith("$(", start):
            return Substitution(self._read_substitution("$(", ")"), is_quoted)
        if expansion := _EXPANSION.match(text, start):
            self._position = expansion.end()
            modifier = "length" if expansion["length"] else expansion["modifier"]
            return Variable(expansion["name"], modifier or "", is_quoted)
        if name := _NAME.match(text, start + 1):
            self._position = name.end()
            # Bash resolves braces and line continuations first, so what follows them joins the name: `$a{b,c}` reads
            # `$ab` and `$ac`. zsh takes `$a[1]` for a subscript.
            extends_name = ("\\\n",) if is_quoted else ("{", ",", "}", "[")
            self._require(not text.startswith(extends_name, self._position))
            return Variable(name[0], "", is_quoted)
        # Anything else is a plain dollar sign, except for an unsupported `${...}` and zsh's forms such as `$=x`.
        self._require(not text.startswith(("${", "$=", "$~", "$^", "$,", "$}"), start))
        self._position += 1
        return Text("$", True)

    def _read_substitution(self, opener: str, closer: str) -> Block:
        """Read the commands in `$(...)`, `<(...)` or backticks. The tree must agree that they start here."""
        token = self._root.descendant_for_byte_range(self._position, self._position + 1)
        self._require(token is not None and token.type == opener and token.end_byte == self._position + len(opener))
        assert token is not None
        assert token.parent is not None
        children, outer_heredocs = token.parent.children, self._heredocs
        self._require(children[0] == token)
        self._position, self._heredocs = token.end_byte, []
        block = self._read_block(children[1:-1])
        self._read_token(children[-1], closer)
        # Versions of bash disagree on a here-document that is open at either end of a substitution, as in `$(cat <<E)`.
        has_line_break = "\n" in self._text[token.end_byte : self._position]
        self._require(not self._heredocs and not (outer_heredocs and has_line_break))
        self._heredocs = outer_heredocs
        return block

    # --- here-documents

    def _read_heredoc(self, operator: str) -> Word:
        """Read the delimiter of a here-document. Return its body, which stays empty until the line ends."""
        match = _DELIMITER.match(self._text, self._position)
        self._require(match is not None and self._get_char(match.end()) in _WORD_END)
        assert match is not None
        self._position = match.end()
        single_quoted, double_quoted, escaped, unquoted = match.groups()
        delimiter = single_quoted or double_quoted or escaped or unquoted
        heredoc = _Heredoc(delimiter, is_quoted=not unquoted, strips_tabs=operator.endswith("-"))
        self._heredocs.append(heredoc)
        return heredoc.body

    def _read_heredoc_body(self, heredoc: _Heredoc) -> None:
        text, start, end = self._text, self._position, self._position
        while True:
            line = text[end : _find_line_end(text, end)]
            content = line.lstrip("\t") if heredoc.strips_tabs else line
            if content == heredoc.delimiter:
                break
            # Inside `$(`, bash also ends the here-document at a line such as `EOF)`.
            may_end_early = line.lstrip().startswith(heredoc.delimiter) and ")" in line
            self._require(end < len(text) and not may_end_early)
            end += len(line) + 1
        if heredoc.is_quoted:
            heredoc.body.parts = [Text(text[start:end], True)]
        else:
            self._require("\\\n" not in text[start:end])  # it could join two lines into the delimiter
            heredoc.body.parts = self._read_quoted(end, is_heredoc=True)
            self._require(self._position == end)
        heredoc.body.start, heredoc.body.end = start, end
        self._position = end + len(line)


_SIMPLE_TYPES: Final = frozenset(
    "command declaration_command unset_command test_command variable_assignment variable_assignments "
    "redirected_statement file_redirect".split()
)


def _find_line_end(text: str, start: int) -> int:
    end = text.find("\n", start)
    return len(text) if end < 0 else end


def _iter_redirected(statement: Node) -> Iterator[Node | int]:
    """Yield the commands and operators in a redirected statement, and the offsets up to which redirections reach.

    In `a && b > log`, the tree attaches the redirection to the whole list instead of `b`. In `cat <<E | sh`, it makes
    `| sh` a part of the here-document.
    """
    body = statement.child_by_field_name("body")
    for child in statement.children:
        if child == body:
            yield child
        elif child.type != "heredoc_redirect":
            yield child.end_byte
        else:
            is_redirection = True
            for part in child.children:
                if part.type in ("heredoc_body", "heredoc_end", "comment"):
                    continue
                is_redirection = is_redirection and part.type not in ("pipeline", "&&", "||")
                yield part.end_byte if is_redirection else part
