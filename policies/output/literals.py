"""Decide whether the value after a secret's name is a literal, or only a variable, type, call or placeholder. Pure.

Source code is full of lines such as `password = args.password`. Redacting them would protect nothing, and would leave
a coding agent with a program that it cannot read or edit.

    >>> is_literal(b'password = "hunter2"', 12, 19)
    True
    >>> is_literal(b"password = args.password", 11, 24)
    False

No programming language is parsed, because most outputs are fragments, such as a diff, a line from grep or a
traceback. The characters around the value usually decide. Where they do not, as in `password = hunter`, the value
counts as a literal unless the surrounding lines look like source code.
"""

from __future__ import annotations

import re
from typing import Final

import re2

from sluicegate.policies.output.decodings import TERMINAL_STYLE
from sluicegate.policies.output.naming import mentions_secret, split_words
from sluicegate.policies.output.secret_validators import ALGORITHM_NAME, is_random, is_reference, is_wordy

BEFORE_BYTES: Final = 120
CONTEXT_BYTES: Final = 240
"""How far before and after a value indicators of source code are searched for."""
QUOTES: Final = (b'"', b"'", b"`")

_ASSIGNMENT_REVERSED: Final = re.compile(rb"([^\w\x80-\xff]*)([\w\x80-\xff.-]*)(.?)", re.DOTALL)
"""Splits the reversed text before a value into the operator, the name and the character before the name.

For the text `;Password=`, the three groups are the reverses of "=", "Password" and ";".
"""
_WORD: Final = re.compile(rb"(?:[^\s\x00\\]|\\(?![nrt\"]))*")
"""Matches an unquoted value up to white space or an escaped line break: `hunter2;`."""
_NAME: Final = re.compile(rb"[-&*!@$.:_+]{0,3}[A-Za-z_][\w$]*(?:(?:[?!]?\.|::|->)[\w$#]+)*[?!]?")
"""Matches an identifier with its sigils and attributes: `$config->db`, `user?.password`."""
_OPENING: Final = re.compile(rb"[=>:|&*!~/+-]{0,2}(?:[(\[{<'\"`\\]|\Z)|[=:|/]|0x[0-9A-Fa-f]{1,8}\b")
"""Matches the start of an expression that is not a name: `[`, `&{`, `=`, `0xFF`."""
_PREFIXED_STRING: Final = re.compile(rb"[A-Za-z@$]{1,2}#?[\"']")
"""Matches the start of a string with a prefix: `f"`, `@"`, `r#"`."""
_EXPRESSION_CONTINUES: Final = re.compile(
    rb"[ \t]+(?:[-+*/%|&?:=<>!]{1,3}[ \n]|[({]|(?:or|and|if|as|in|is|for|instanceof) |[\w.]+[(\[;])"
)
"""Matches what follows a variable inside an expression: ` + `, ` or `, ` (`."""
_TYPE_OR_KEYWORD: Final = re.compile(
    rb"(?i)(?:str|string|bytes|bool|boolean|int|integer|number|text|any|object|undefined|optional|dict|list|buffer|"
    rb"secretstr|secretstring|securestring|nullptr|await|async|new|function|lambda|self|this|value|yield|typeof)"
)
"""Matches a type or keyword that often follows a secret's name: `str`, `SecretStr`, `await`."""
_ESCAPED_BREAK: Final = re.compile(rb"\\[nr]")
_STYLE: Final = re.compile(TERMINAL_STYLE.replace(r"\x1b", r"(?:\x1b|\\u001b)").encode())
r"""Matches a terminal colour code, also when JSON has escaped it: `\u001b[31m`."""
_YAML_REFERENCE: Final = re.compile(rb"![A-Za-z]+ |[*&][A-Za-z_-]+(?:[\s\x00\"]|\Z)")
"""Matches a YAML tag, alias or anchor: `!Ref `, `*db_password`."""
_NEXT_PARAMETER: Final = re.compile(rb"&(?:amp;)?[a-z_]{2,}=")
"""Matches the start of the next parameter in a query string: `&scope=`."""
_GENERATED_PASSWORD: Final = re.compile(
    rb"(?=.*[a-z])(?=.*[A-Z])(?=.+[@#%^!*]|.*[0-9][A-Za-z])[A-Za-z0-9!@#$%^&*()]{10,}(?<!\))"
)
"""Matches a password as a password manager generates it: `xK9#mQ2$vL7p`."""
_NUMBERED_NAME: Final = re.compile(rb"[\W_].*|.*(?:\.|::|->).*|[A-Za-z_]+[0-9]{1,2}(?:_[A-Za-z_]+|(?:[A-Z][a-z]{2,})*)")
"""An identifier with digits: `password2`, `s3Secret`, `row1.secret`."""
_ATTRIBUTE_ACCESS: Final = re.compile(
    rb"(?:self|this|var|local|data|module|args|opts|options|config|cfg|settings|env|req\w*)\."
)
"""Matches an object that programs commonly read settings from: `self.`, `config.`, `request.`."""
_TECHNICAL: Final = re.compile(rb"(?i)(?:base|utf|sha|md|oauth|int|pkcs|aes|ed|[bxuv])_?[0-9]+")
"""Matches a technical term whose digits do not suggest a password: `base64`, `sha256`, `v2`."""
_SOURCE_CODE: Final = re2.compile(
    rb"(?m)(?:[{(]|[\w)\]\"'];|\):)(?:\r?$|\\n)|[a-z]\((?:[\"'*&)]|\w[^)]|[^s\W]\))|\b(?:self|this)\.\w| := | [!=]==? |"
    rb"(?:^|\\n|[\t:+\x01\"]|  |\x{2192})"
    rb"(?:def|func|fn|const|let|var|return|import|class|elif|if|for|while|export const) |:(?:param|type|arg) |\"\"\""
)
r"""Matches a sign of source code, such as `) {\n`, `load("`, `self.x`, ` == ` or `return `."""
_JOINED_STRINGS: Final = re.compile(rb"\s*[+,;)\]}.%].*[+,(:=.\[]\s*|[,;)\]}]+(?:\s.*|\\n.*)?", re.DOTALL)
"""Matches the code between two strings, which only seems to be in quotes: ` + password + `."""
_OPEN_STRING: Final = re.compile(rb"[\s(\[,=+]\\?([\"'])[^\"'\n]*[=:] ?\\?\1\Z")
"""Matches a whole string that ends with a name and an operator: ` "PWD="`."""
_APPENDED_VARIABLE: Final = re.compile(
    rb"(?:\+|\.\.?|&|\|\||<<|,)\$?[A-Za-z_](?>[\w.]|->)*+(?:[(\[),;\s+]|\\n|\"\}|\Z)"
)
"""Matches a variable that is appended to the string before it: `+cmd.Dir)`."""
_REQUIRED_VARIABLE: Final = re.compile(rb"\$\{\w+:\?.?\Z")
"""Matches the start of a shell's check for a required variable, `${NAME:?`. An error message follows it."""
_TEST_RESULT: Final = re.compile(rb"(?:(?<![\w.-])PASS|[a-z] pass): [`\"]?\Z")
"""Matches a test runner's verdict, which the name of a test follows: `--- PASS: `."""
_CONDITIONAL: Final = re.compile(rb"\? \\?[\"'][\w-]+\\?[\"'] : \\?[\"']\Z")
"""Matches the middle of a conditional expression, which looks like a key and its value: `? "password" : "`."""
_LOOKUP: Final = re.compile(rb"(?i)get|find|load|fetch|read|delete|remove|has")
"""Matches the start of the name of a function whose argument is a key to look up: `get_password`."""
_REFLECTION: Final = re.compile(rb"\b(?:has|get|del)attr\([\w.]+, [\"']\Z")
"""Matches a call whose next argument is the name of an attribute: `getattr(user, "`."""
_QUALIFIED_CLASS: Final = re.compile(rb"(?:[a-z_]+[0-9]?\.)+(?:[A-Z][a-z]{2,})+")
"""Matches a class with its module, as in a quoted type annotation: `pydantic.SecretStr`."""
_CLASS_NAME: Final = re.compile(rb"(?:[A-Z]+[a-z]{2,}[0-9]?){2,}")
"""Matches a class name of at least two words: `AccessToken`."""
_NAME_IN_QUOTES: Final = re.compile(rb"[A-Z]+(?:_[A-Z0-9]+)+|[A-Za-z_-]+(?:[.:/][A-Za-z_-]*)+|[-_]+[A-Za-z_-]+=?")
"""Matches the name of a constant, a setting or an option: `DB_PASSWORD`, `ssl.key.password`, `--password`."""


def find_parameter_end(text: bytes, start: int, end: int) -> int:
    """Return where a value ends if it is one of several in a query string: `token=...&scope=all`."""
    if text[start - 1 : start] != b"=":
        return end
    following = _NEXT_PARAMETER.search(text, start, end)
    return end if following is None else following.start()


def is_literal(text: bytes, start: int, end: int) -> bool:
    """Check whether the value at this span (without its quotes), which follows a secret's name, is a literal."""
    value = text[start:end]
    before = text[max(0, start - BEFORE_BYTES) : start].rpartition(b"\x00")[2]
    is_coloured = _STYLE.match(text, start)  # the scan reads this value again without the colour codes
    if is_coloured or is_reference(value) or _REQUIRED_VARIABLE.search(before + value[:1]):
        return False
    if before.endswith(b"\x01"):
        return True  # the value of a JSON key is data and not code
    if _TEST_RESULT.search(before[-10:]) or (value.rstrip(b"\\").isalpha() and _CONDITIONAL.search(before)):
        return is_random(value) and not value.startswith((b"Test", b"test"))
    before_name, name, operator = _split_assignment(before)
    is_quoted = operator.endswith(QUOTES)
    if not is_quoted and _ESCAPED_BREAK.search(value) and (b"\\n" in before or b'": "' in before):
        return False  # these are lines inside a JSON string, which the scan reads again after decoding them
    if operator.lstrip(b" ").startswith(b"=") and operator.endswith((b"\n", b"\n+")):
        return False  # the setting is empty, and the supposed value is the next line
    is_remark_in_prose = operator.endswith(b"(`")
    if is_appended_variable(text, start) or is_remark_in_prose:
        return is_random(value)
    if _is_name_in_quotes(before, name, operator, value):
        return False
    is_element_text = operator.strip() in (b">", b'">')
    if is_quoted or is_element_text:
        return is_random(value) or not (_JOINED_STRINGS.fullmatch(value) or _repeats_name(name, value))
    if operator.strip() in (b",", b"(", b"::") and (value.isalpha() or not is_random(value)):
        return False
    # `DB_PASS=x`, `;Password=x`, `?token=x` and `--password=x` have no quotes, also inside a program.
    is_setting = operator == b"=" and (name.isupper() or before_name in (b";", b"?", b"&") or name.startswith(b"-"))
    return _is_bare_literal(text, start, operator, is_setting)


def _split_assignment(before: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the character before the name, the name and the operator from the text that precedes a value.

    The operator includes the spaces and quotes around it.
    """
    match = _ASSIGNMENT_REVERSED.match(before[::-1])
    if match is None:
        return b"", b"", b""
    operator, name, before_name = match.groups()
    return before_name, name[::-1], operator[::-1]


def is_appended_variable(text: bytes, start: int) -> bool:
    """Check whether the quote before this position ends a string, to which a variable is added: `"PWD="+cmd.Dir`."""
    before = text[max(0, start - BEFORE_BYTES) : start].rpartition(b"\x00")[2]
    return bool(_APPENDED_VARIABLE.match(text, start, start + CONTEXT_BYTES) and _OPEN_STRING.search(before))


def _is_name_in_quotes(before: bytes, name: bytes, operator: bytes, value: bytes) -> bool:
    """Check whether a quoted value is an attribute, a type, a lookup key (`get_password("mail1")`) or an export."""
    if _REFLECTION.search(before) or (operator.strip() == b": '" and _QUALIFIED_CLASS.fullmatch(value)):
        return True
    is_lookup_key = operator.startswith(b"(") and _LOOKUP.match(name.rpartition(b".")[2]) and b":" not in value
    is_export = operator.strip(b" \n\"'") == b"," and _CLASS_NAME.fullmatch(name) and _CLASS_NAME.fullmatch(value)
    return bool(is_lookup_key or is_export) and not is_random(value)


def _repeats_name(name: bytes, value: bytes) -> bool:
    """Whether a text in quotes names a secret: `KEY_PASSWORD = "ssl.key.password"`, `newPassword: "New password"`."""
    text = value.decode("utf-8", "replace")
    if not mentions_secret(text):
        return False
    name_words, value_words = set(split_words(name.decode("utf-8", "replace"))), set(split_words(text))
    if re.search(rb"[0-9]", _TECHNICAL.sub(b"", value)):
        return False  # `password123` is a bad password, but it is a password
    if value_words <= name_words:
        return True
    if len(name_words) > 1 and name_words <= value_words:
        return True
    return _NAME_IN_QUOTES.fullmatch(value) is not None


def _is_bare_literal(text: bytes, start: int, operator: bytes, is_setting: bool) -> bool:
    """Check whether an unquoted value is a literal.

    ``is_setting`` says that the assignment has a form in which literals need no quotes, such as `DB_PASS=x`.
    """
    rest = text[start : start + CONTEXT_BYTES]
    word_match = _WORD.match(rest)
    word = word_match[0] if word_match else b""
    bare = word.rstrip(b",;")
    if is_random(bare) and b"." not in bare:
        return True
    if _GENERATED_PASSWORD.fullmatch(bare) and not is_wordy(bare):
        return True
    identifier = _NAME.match(word)
    if identifier is not None:
        if _TYPE_OR_KEYWORD.fullmatch(identifier[0]) or _ATTRIBUTE_ACCESS.match(identifier[0]):
            return False
        if _PREFIXED_STRING.match(word) or _YAML_REFERENCE.match(rest):
            return False
        return _is_identifier_like_literal(text, start, word, identifier[0], operator, is_setting)
    if _OPENING.match(word):
        opens_string_or_bracket = word[:1] in b"\"'`([{<\\"
        return is_random(word) or (is_setting and len(word) > 7 and not opens_string_or_bracket)
    if is_setting:
        return True
    is_number = word.rstrip(b",;)").isdigit()
    return not (is_number and is_source_code(text, start))


def _is_identifier_like_literal(
    text: bytes, start: int, word: bytes, identifier: bytes, operator: bytes, is_setting: bool
) -> bool:
    """Check whether the unquoted ``word`` at ``start`` is a literal although it begins with ``identifier``."""
    after = word[len(identifier) :]
    if after.startswith((b"->{", b"->[")):
        return False  # an element of a hash or an array in Perl
    has_separator = b"." in identifier or b"_" in identifier
    if after.startswith((b"(", b"[", b"{", b"<")):
        is_call_or_subscript = has_separator or word[-1:] in b"()[]{}>,;\"'"
        return not is_call_or_subscript and re.search(rb"[0-9]", word) is not None and not is_source_code(text, start)
    if is_random(identifier) and b"." not in identifier:
        return True
    if is_setting and not after.startswith((b",", b")")) and not identifier.startswith(b"$"):
        return True  # neither a keyword argument nor a shell variable
    without_technical_terms = _TECHNICAL.sub(b"", ALGORITHM_NAME.sub(b"", identifier))
    has_digits = re.search(rb"[0-9]", without_technical_terms) is not None
    if after and after[:1] not in b",;)]}\"'`.:=|&?":
        # The next character does not usually follow a variable, as in `hunter#2`.
        return has_digits or after[:1] in b"-@#" or not is_source_code(text, start)
    if has_digits:
        is_plain_setting = not after and not has_separator and operator in (b": ", b"=", b" is ", b" ")
        if is_plain_setting or not _NUMBERED_NAME.fullmatch(identifier):
            return True
        return (len(identifier) > 30 and is_random(identifier)) or not is_source_code(text, start)
    if _EXPRESSION_CONTINUES.match(text, start + len(word), start + CONTEXT_BYTES):
        return False
    return not (_is_variable(identifier, operator, after) or is_source_code(text, start))


def _is_variable(identifier: bytes, operator: bytes, after: bytes) -> bool:
    """Check whether a word without digits is a variable, judging by its spelling and the characters around it."""
    name = identifier.decode()
    has_several_words = len(split_words(name)) > 1
    # A variable that holds a secret is usually named after it: `password = db_password`. In YAML, however,
    # `password: my_secret_password` is a literal.
    may_be_yaml_value = operator == b": " and has_several_words and "." not in name
    if mentions_secret(name) and not after.strip(b",;)]}.") and not may_be_yaml_value:
        return True
    ends_statement = after in (b",", b";", b")", b"),", b");") and operator != b"="
    return ends_statement or (has_several_words and operator == b" = " and name[:1].islower())


def is_source_code(text: bytes, position: int) -> bool:
    """Check whether the text around a position looks like source code rather than configuration or prose."""
    before = text[max(0, position - CONTEXT_BYTES) : position].rpartition(b"\x00")[2]
    after = text[position : position + CONTEXT_BYTES].partition(b"\x00")[0]
    return _SOURCE_CODE.search(before + after) is not None
