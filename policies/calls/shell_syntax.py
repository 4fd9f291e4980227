"""Parse a shell command into the small tree that `shell.py` evaluates. Pure.

tree-sitter-bash finds the structure. It is made for editors, so it misreads some commands without an error: backticks
in a here-document, a line continuation inside a word, words after a redirection, the precedence of `&&` and `|` around
a redirection. So its tree is not trusted alone. A cursor moves through the text once, scans words and the gaps between
tokens by bash's own rules, and must arrive at each token of the tree exactly. Anything else is `Unreadable`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from tree_sitter import Language, Node

CHARS_MAX: Final = 30_000
"""The longest command."""
DEPTH_MAX: Final = 20
"""How deeply commands may be nested."""
HEREDOCS_MAX: Final = 24
DELIMITER_CHARS_MAX: Final = 32
"""With these two limits, the delimiters fit the 1,024 bytes in which the parser's C code saves its state."""

_FORBIDDEN: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f\ud800-\udfff\ue000-\ue0ff]")
_NOT_ASCII: Final = re.compile(r"[^\x00-\x7f]")
_HEREDOC_START: Final = re.compile(r"(?<!<)<<(?!<)-?\s*((?:\\.|'[^'\n]*'|\"[^\"\n]*\"|[^\s])*)", re.DOTALL)
_DELIMITER: Final = re.compile(r"""'([\w. -]+)'|"([\w. -]+)"|\\([\w.-]+)|([\w.-]+)""", re.ASCII)
_BLANKS: Final = re.compile(r"(?:[ \t]|\\\n)*")
_REDIRECT: Final = re.compile(r"&>>?|(?:[0-9]+(?=[<>]))?(?:<<<|<<-?|>>|>\||>&|<&|<>|>(?!\()|<(?!\())")
_PLAIN: Final = re.compile(r"[^\s|&;()<>\\'\"$`]+", re.ASCII)
_QUOTED_PLAIN: Final = re.compile(r'[^\\"$`]+')
_NAME: Final = re.compile(r"[A-Za-z_]\w*|[0-9?$!#@*-]", re.ASCII)
_EXPANSION: Final = re.compile(
    r"\$\{(?P<length>#(?=\w))?(?P<name>[A-Za-z_]\w*|[0-9]+|[?$!#@*])"
    r"(?P<modifier>\[[0-9@*]\]|(?::?[-+?]|##?|%%?|//?)[\w ./*:,=+@%~-]*|(?::[0-9]+){1,2}|\^\^?|,,?)?\}",
    re.ASCII,
)
_ARITHMETIC: Final = re.compile(r"\$\(\(((?:[\w\s$+*/%-]|\([\w\s$+*/%-]*\)(?<!\$\())*)\)\)", re.ASCII)
_ANSI_C: Final = re.compile(r"\$'((?:[^'\\]|\\[nt])*)'")
_WORD_END: Final = " \t\n|&;()<>"
_TERMINATORS: Final = (";", "&")
_TEST_OPERATOR: Final = re.compile(r"&&|\|\|")


class Unreadable(Exception):
    """The command has a syntax error, or syntax that is not read here. ``position`` is an index into the text."""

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
    """A compound command.

    The ``blocks`` of `if` are conditions and bodies in turn, then the `else`. Those of a loop are condition and body,
    those of `case` its branches. ``words`` are the values of `for`, or the value and the patterns of `case`.
    """

    kind: str
    blocks: list[Block]
    words: list[Word]
    redirects: list[Redirect]
    variable: str = ""


class Pipeline(NamedTuple):
    """Commands joined by `|`. ``operator`` joins it to the one before: `&&`, `||`, or empty for the first."""

    operator: str
    is_negated: bool
    commands: list[Simple | Compound]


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
    from tree_sitter import Parser

    if (forbidden := _FORBIDDEN.search(text)) is not None:
        raise Unreadable(forbidden.start())
    for number, heredoc in enumerate(_HEREDOC_START.finditer(text)):
        if number >= HEREDOCS_MAX or len(heredoc[1]) > DELIMITER_CHARS_MAX:
            raise Unreadable(heredoc.start())
    # One byte for each character: offsets are then indexes, and no Unicode blank separates words, as in bash.
    source = (text if text.isascii() else _NOT_ASCII.sub("x", text)).encode()
    root = Parser(_load_language()).parse(source).root_node
    if root.has_error:
        raise Unreadable(0)
    return _Reader(text, root).read_program()


class _Reader:
    """The cursor. Each method consumes the text of what it reads."""

    def __init__(self, text: str, root: Node) -> None:
        self._text, self._root = text, root
        self._position = self._depth = 0
        self._heredocs: list[_Heredoc] = []
        """Those whose bodies begin after the next line break."""

    def _require(self, holds: object) -> None:
        if not holds:
            raise Unreadable(self._position)

    def read_program(self) -> Block:
        block = self._read_block(self._root.children)
        self._skip_to(len(self._text))
        self._require(not self._heredocs)
        return block

    # --- gaps and tokens

    def _skip_to(self, target: int) -> bool:
        """Consume blanks, comments and here-documents. Return whether there was a line break."""
        text, has_break = self._text, False
        while True:
            self._skip_blanks()
            if self._position >= len(text) or text[self._position] not in "#\n":
                break
            if text[self._position] == "#":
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
        before, after = self._text[self._position - 1 : self._position], self._text[blanks.end() : blanks.end() + 1]
        # A line continuation separates nothing: `&\` and `&` on the next line are `&&`.
        self._require(not (blanks[0] and not blanks[0].replace("\\\n", "") and before.strip() and after.strip()))
        self._position = blanks.end()

    def _read_token(self, node: Node, *expected: str) -> bool:
        """Consume an operator or a keyword. Return whether a line break came before it."""
        has_break, token = self._skip_to(node.start_byte), node.type
        self._require(token in expected and self._text.startswith(token, self._position))
        before = self._text[self._position - 1 : self._position]
        self._position += len(token)
        following = self._text[self._position : self._position + 1]
        if token[0].isalpha() or token in "{}!":
            self._require(following in _WORD_END and before in _WORD_END)
        elif token not in (")", "`"):
            self._require(not following or following not in {"(": "(", "&": "&>|;"}.get(token, "&|;"))
        return has_break

    # --- statements

    def _read_block(self, nodes: Sequence[Node], closer: Node | None = None) -> Block:
        """Read statements. A keyword that closes them must follow a terminator."""
        self._depth += 1
        self._require(self._depth <= DEPTH_MAX)
        block: Block = []
        is_terminated = True
        for node in nodes:
            if node.type in _TERMINATORS:
                self._require(not self._read_token(node, *_TERMINATORS) and not is_terminated)
                block[-1], is_terminated = block[-1]._replace(is_background=node.type == "&"), True
            elif node.type != "comment":
                self._require(self._skip_to(node.start_byte) or is_terminated)
                block.append(self._read_statement(node))
                is_terminated = False
        if closer is not None:
            self._require((self._skip_to(closer.start_byte) or is_terminated) and block)
        self._depth -= 1
        return block

    def _flatten(self, root: Node) -> list[_Item]:
        """Return the commands and operators of a statement in the order of the text."""
        items: list[_Item] = []
        stack: list[Node | int] = [root]
        while stack:
            node = stack.pop()
            if isinstance(node, int):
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
                self._require(not self._read_token(item.node, kind) and not needs_command)
                pipelines += [Pipeline(kind, False, [])] if kind in ("&&", "||") else []
                needs_command = True
            else:
                self._require(needs_command)
                pipelines[-1].commands.append(self._read_command(item))
                needs_command = False
        self._require(not needs_command)
        return Statement(pipelines, False)

    def _read_command(self, item: _Item) -> Simple | Compound:
        node = item.node
        self._skip_to(node.start_byte)
        if node.type in _SIMPLE_TYPES:
            is_conditional = node.type == "test_command" and self._text.startswith("[[", self._position)
            return Simple(*self._read_words(item.end, is_conditional=is_conditional), is_conditional)
        compound = self._read_compound(node.type, [child for child in node.children if child.type != "comment"])
        words, redirects = self._read_words(item.end)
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
        nested = ("elif_clause", "else_clause", "do_group")
        nodes = [node for child in children for node in (child.children if child.type in nested else [child])]
        marks = [index for index, node in enumerate(nodes) if node.type in keywords]
        self._require(marks and marks[0] == 0 and marks[-1] == len(nodes) - 1)
        blocks = []
        for start, end in pairwise(marks):
            self._read_token(nodes[start], *keywords)
            blocks.append(self._read_block(nodes[start + 1 : end], nodes[end]))
        self._read_token(nodes[-1], keywords[-1])
        return blocks

    def _read_for(self, children: list[Node]) -> Compound:
        self._read_token(children[0], "for")
        head = [child for child in children[1:-1] if child.is_named or child.type == "in"]
        words, redirects = self._read_words(head[-1].end_byte)
        self._require(len(words) > 1 and not redirects and words[1].parts == [Text("in", False)])
        if has_semicolon := children[-2].type == ";":
            self._read_token(children[-2], ";")
        self._require(self._skip_to(children[-1].start_byte) or has_semicolon)
        name = self._text[words[0].start : words[0].end]
        self._require(name.isidentifier())
        return Compound("for", self._read_keyword_blocks(children[-1:], ("do", "done")), words[2:], [], name)

    def _read_case(self, children: list[Node]) -> Compound:
        self._read_token(children[0], "case")
        self._skip_blanks()
        words, blocks = [self._read_word()], []
        self._read_token(children[2], "in")
        for item in children[3:-1]:
            nodes = [node for node in item.children if node.type != "comment"]
            types = [node.type for node in nodes]
            self._require(item.type == "case_item" and ")" in types and types[-1] == ";;")
            for node in nodes[: types.index(")") + 1]:
                if node.is_named:
                    self._skip_to(node.start_byte)
                    words.append(self._read_word())
                else:
                    self._read_token(node, "|", ")")
            blocks.append(self._read_block(nodes[types.index(")") + 1 : -1]))
            self._read_token(nodes[-1], ";;")
        self._read_token(children[-1], "esac")
        return Compound("case", blocks, words, [])

    # --- words

    def _read_words(self, end: int, *, is_conditional: bool = False) -> tuple[list[Word], list[Redirect]]:
        """Read the words and redirections of one command, which the tree says ends at ``end``."""
        words: list[Word] = []
        redirects: list[Redirect] = []
        text, is_inside = self._text, is_conditional
        while True:
            self._skip_blanks()
            if self._position >= end:
                self._require(not is_inside)
                return words, redirects
            if is_inside and (operator := _TEST_OPERATOR.match(text, self._position)):
                self._position = operator.end()
            elif not is_inside and (redirect := _REDIRECT.match(text, self._position)):
                self._position = redirect.end()
                self._skip_blanks()
                is_heredoc = redirect[0].lstrip("0123456789") in ("<<", "<<-")
                redirects.append(
                    Redirect(redirect[0], self._read_heredoc(redirect[0]) if is_heredoc else self._read_word(end))
                )
            else:
                self._require(is_inside or not is_conditional)
                words.append(self._read_word(end))
                is_inside = is_inside and words[-1].parts != [Text("]]", False)]
                # In `{fd}>file`, bash assigns a variable.
                self._require(not text.startswith(("}>", "}<"), self._position - 1))

    def _read_word(self, end: int | None = None) -> Word:
        text, start = self._text, self._position
        parts: list[Part] = []
        self._require(not text.startswith("#", start))
        while self._position < len(text):
            char = text[self._position]
            if plain := _PLAIN.match(text, self._position):
                parts.append(Text(plain[0], False))
                self._position = plain.end()
            elif text.startswith("<(", self._position):
                parts.append(Substitution(self._read_substitution("<(", ")"), True, is_file=True))
            elif (
                char in _WORD_END
                or (char == "`" and end is not None and self._position >= end)
                or (text.startswith("\\\n", self._position) and text[self._position + 2 : self._position + 3] in " \t")
            ):
                break
            else:
                self._read_quoting(char, parts)
        self._require(parts and not text.startswith(("(", ">("), self._position))
        self._require(end is None or self._position <= end)
        self._require(len(parts) == 1 or not any(isinstance(part, Substitution) and part.is_file for part in parts))
        # Bash does not split a word that ends in a lone `$`.
        self._require(
            text[self._position - 1] != "$"
            or all(isinstance(part, Text) for part in parts)
            or parts[-1] != Text("$", True)
        )
        return Word(parts, start, self._position)

    def _read_quoting(self, char: str, parts: list[Part]) -> None:
        """Read the part of an unquoted word that begins with a backslash, a quote, `$` or a backtick."""
        text, start = self._text, self._position
        if char == "\\":
            self._require(text[start + 1 : start + 2] not in ("", "\n"))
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
        while self._position < end and (is_heredoc or text[self._position] != '"'):
            start = self._position
            if plain := _QUOTED_PLAIN.match(text, start, end):
                parts.append(Text(plain[0], True))
                self._position = plain.end()
            elif text[start] in "$`":
                parts.append(self._read_expansion(is_quoted=True))
            else:
                escaped = text[start + 1 : start + 2]
                is_escape = text[start] == "\\" and escaped in (*"$`\\\n", *("" if is_heredoc else '"'))
                parts.append(Text(escaped.strip("\n") if is_escape else text[start], True))
                self._position += 1 + is_escape
        return parts

    def _read_expansion(self, *, is_quoted: bool) -> Part:
        text, start = self._text, self._position
        if text[start] == "`":
            close = text.find("`", start + 1)
            # Bash ends it at the next backtick whatever is quoted, and removes backslashes before it parses.
            self._require(close >= 0 and not {*"\\#<\n"} & {*text[start:close]})
            body = self._read_substitution("`", "`")
            self._require(self._position == close + 1)
            return Substitution(body, is_quoted)
        if arithmetic := _ARITHMETIC.match(text, start):
            self._require(not re.search(r"\+\+|--|\$(?![A-Za-z_])|[\w$]\$", arithmetic[1]))
            self._position = arithmetic.end()
            return Arithmetic(tuple(re.findall(r"\b[A-Za-z_]\w*", arithmetic[1])))
        self._require(not text.startswith(("$((", "$[", "$\\\n"), start))
        if text.startswith("$(", start):
            return Substitution(self._read_substitution("$(", ")"), is_quoted)
        if expansion := _EXPANSION.match(text, start):
            self._position = expansion.end()
            return Variable(
                expansion["name"], "length" if expansion["length"] else expansion["modifier"] or "", is_quoted
            )
        if name := _NAME.match(text, start + 1):
            self._position = name.end()
            # Braces and line continuations are resolved first, so what follows them would join the name.
            self._require(not text.startswith("\\\n" if is_quoted else ("{", ",", "}", "["), self._position))
            return Variable(name[0], "", is_quoted)
        self._require(not text.startswith(("${", "$=", "$~", "$^", "$,", "$}"), start))  # some mean something to zsh
        self._position += 1
        return Text("$", True)

    def _read_substitution(self, opener: str, closer: str) -> Block:
        token = self._root.descendant_for_byte_range(self._position, self._position + 1)
        self._require(token is not None and token.type == opener and token.end_byte == self._position + len(opener))
        assert token is not None
        assert token.parent is not None
        children, outer_heredocs = token.parent.children, self._heredocs
        self._require(children[0] == token)
        self._position, self._heredocs = token.end_byte, []
        block = self._read_block(children[1:-1])
        self._read_token(children[-1], closer)
        # Versions of bash disagree on a here-document that is open at either end of a substitution.
        self._require(
            not self._heredocs and not (outer_heredocs and "\n" in self._text[token.end_byte : self._position])
        )
        self._heredocs = outer_heredocs
        return block

    # --- here-documents

    def _read_heredoc(self, operator: str) -> Word:
        delimiter = _DELIMITER.match(self._text, self._position)
        self._require(delimiter is not None and self._text[delimiter.end() : delimiter.end() + 1] in _WORD_END)
        assert delimiter is not None
        self._position = delimiter.end()
        self._heredocs.append(
            _Heredoc("".join(filter(None, delimiter.groups())), not delimiter[4], operator[-1] == "-")
        )
        return self._heredocs[-1].body

    def _read_heredoc_body(self, heredoc: _Heredoc) -> None:
        text, start, end = self._text, self._position, self._position
        while True:
            line = text[end : _find_line_end(text, end)]
            if (line.lstrip("\t") if heredoc.strips_tabs else line) == heredoc.delimiter:
                break
            # Inside `$(`, bash also ends it at `EOF)`.
            self._require(end < len(text) and not (line.lstrip().startswith(heredoc.delimiter) and ")" in line))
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

    The tree hangs a redirection on a whole list, and the rest of a line on its here-document.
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
