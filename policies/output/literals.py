"""Decide whether the value after a secret's name is a literal, and not a variable, type, call or placeholder. Pure.

No language is parsed, because outputs are mostly fragments: a diff, a line of grep, a traceback. Characters around a
value decide. Where they do not, as in `password = hunter`, the lines around it say whether this is source code.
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
_WORD: Final = re.compile(rb"(?:[^\s\x00\\]|\\(?![nrt\"]))*")
_NAME: Final = re.compile(rb"[-&*!@$.:_+]{0,3}[A-Za-z_][\w$]*(?:(?:[?!]?\.|::|->)[\w$#]+)*[?!]?")
_OPENING: Final = re.compile(rb"[=>:|&*!~/+-]{0,2}(?:[(\[{<'\"`\\]|\Z)|[=:|/]|0x[0-9A-Fa-f]{1,8}\b")
_PREFIXED_STRING: Final = re.compile(rb"[A-Za-z@$]{1,2}#?[\"']")
_CONTINUED: Final = re.compile(
    rb"[ \t]+(?:[-+*/%|&?:=<>!]{1,3}[ \n]|[({]|(?:or|and|if|as|in|is|for|instanceof) |[\w.]+[(\[;])"
)
_TYPE: Final = re.compile(
    rb"(?i)(?:str|string|bytes|bool|boolean|int|integer|number|text|any|object|undefined|optional|dict|list|buffer|"
    rb"secretstr|secretstring|securestring|nullptr|await|async|new|function|lambda|self|this|value|yield|typeof)"
)
_ESCAPED_BREAK: Final = re.compile(rb"\\[nr]")
_STYLE: Final = re.compile(TERMINAL_STYLE.replace(r"\x1b", r"(?:\x1b|\\u001b)").encode())
_YAML_REFERENCE: Final = re.compile(rb"![A-Za-z]+ |[*&][A-Za-z_-]+(?:[\s\x00\"]|\Z)")
_NEXT_PARAMETER: Final = re.compile(rb"&(?:amp;)?[a-z_]{2,}=")
_GENERATED: Final = re.compile(
    rb"(?=.*[a-z])(?=.*[A-Z])(?=.+[@#%^!*]|.*[0-9][A-Za-z])[A-Za-z0-9!@#$%^&*()]{10,}(?<!\))"
)
"""A password as a password manager generates it."""
_NUMBERED_NAME: Final = re.compile(rb"[\W_].*|.*(?:\.|::|->).*|[A-Za-z_]+[0-9]{1,2}(?:_[A-Za-z_]+|(?:[A-Z][a-z]{2,})*)")
"""An identifier with digits: `password2`, `s3Secret`, `row1.secret`."""
_OWNER: Final = re.compile(rb"(?:self|this|var|local|data|module|args|opts|options|config|cfg|settings|env|req\w*)\.")
_TECHNICAL: Final = re.compile(rb"(?i)(?:base|utf|sha|md|oauth|int|pkcs|aes|ed|[bxuv])_?[0-9]+")
_SOURCE_CODE: Final = re2.compile(
    rb"(?m)(?:[{(]|[\w)\]\"'];|\):)(?:\r?$|\\n)|[a-z]\((?:[\"'*&)]|\w[^)]|[^s\W]\))|\b(?:self|this)\.\w| := | [!=]==? |"
    rb"(?:^|\\n|[\t:+\x01\"]|  |\x{2192})"
    rb"(?:def|func|fn|const|let|var|return|import|class|elif|if|for|while|export const) |:(?:param|type|arg) |\"\"\""
)
_JOINED_STRINGS: Final = re.compile(rb"\s*[+,;)\]}.%].*[+,(:=.\[]\s*|[,;)\]}]+(?:\s.*|\\n.*)?", re.DOTALL)
_OPEN_STRING: Final = re.compile(rb"[\s(\[,=+]\\?([\"'])[^\"'\n]*[=:] ?\\?\1\Z")
_APPENDED_VARIABLE: Final = re.compile(
    rb"(?:\+|\.\.?|&|\|\||<<|,)\$?[A-Za-z_](?>[\w.]|->)*+(?:[(\[),;\s+]|\\n|\"\}|\Z)"
)
"""After `_OPEN_STRING`, the quote before the value ends a string and starts none: `"PWD="+cmd.Dir`."""
_REQUIRED_VARIABLE: Final = re.compile(rb"\$\{\w+:\?.?\Z")
"""In `${NAME:?text}` the text is a message for when the variable is missing."""
_TEST_RESULT: Final = re.compile(rb"(?:(?<![\w.-])PASS|[a-z] pass): [`\"]?\Z")
_CONDITIONAL: Final = re.compile(rb"\? \\?[\"'][\w-]+\\?[\"'] : \\?[\"']\Z")
"""The other branch is no value of the first: `hidden ? "password" : "text"`."""
_LOOKUP: Final = re.compile(rb"(?i)get|find|load|fetch|read|delete|remove|has")
_REFLECTION: Final = re.compile(rb"\b(?:has|get|del)attr\([\w.]+, [\"']\Z")
_QUALIFIED_CLASS: Final = re.compile(rb"(?:[a-z_]+[0-9]?\.)+(?:[A-Z][a-z]{2,})+")
_CLASS_NAME: Final = re.compile(rb"(?:[A-Z]+[a-z]{2,}[0-9]?){2,}")
_NAME_IN_QUOTES: Final = re.compile(rb"[A-Z]+(?:_[A-Z0-9]+)+|[A-Za-z_-]+(?:[.:/][A-Za-z_-]*)+|[-_]+[A-Za-z_-]+=?")


def find_parameter_end(text: bytes, start: int, end: int) -> int:
    """Return where a value ends if it is one of several in a query string: `token=...&scope=all`."""
    following = _NEXT_PARAMETER.search(text, start, end) if text[start - 1 : start] == b"=" else None
    return end if following is None else following.start()


def is_literal(text: bytes, start: int, end: int) -> bool:
    """Check whether the value at this span (without its quotes), which follows a secret's name, is a literal."""
    value = text[start:end]
    before = text[max(0, start - BEFORE_BYTES) : start].rpartition(b"\x00")[2]
    is_coloured = _STYLE.match(text, start)  # judged once the codes are removed
    if is_coloured or is_reference(value) or _REQUIRED_VARIABLE.search(before + value[:1]):
        return False
    if before.endswith(b"\x01"):
        return True
    if _TEST_RESULT.search(before[-10:]) or (value.rstrip(b"\\").isalpha() and _CONDITIONAL.search(before)):
        return is_random(value) and not value.startswith((b"Test", b"test"))
    assignment = _ASSIGNMENT_REVERSED.match(before[::-1])
    operator, name, lead = (part[::-1] for part in assignment.groups()) if assignment else (b"", b"", b"")
    if _ESCAPED_BREAK.search(value) and (b"\\n" in before or b'": "' in before) and not operator.endswith(QUOTES):
        return False  # lines in a string are judged once they are decoded
    if b"\n" in operator and operator.lstrip(b" ")[:1] == b"=" and operator.endswith((b"\n", b"\n+")):
        return False  # an empty setting, and the next one
    if is_appended_variable(text, start) or operator.endswith(b"(`"):  # the latter is a remark in prose
        return is_random(value)
    if _is_name_in_quotes(before, name, operator, value):
        return False
    if operator.endswith(QUOTES) or operator.strip() in (b">", b'">'):
        return is_random(value) or not (_JOINED_STRINGS.fullmatch(value) or _repeats_name(name, value))
    if operator.strip() in (b",", b"(", b"::") and (value.isalpha() or not is_random(value)):
        return False
    # `DB_PASS=x`, `;Password=x`, `?token=x` and `--password=x` have no quotes, also inside a program.
    is_setting = operator == b"=" and (name.isupper() or lead in (b";", b"?", b"&") or name.startswith(b"-"))
    return _is_bare_literal(text, start, operator, is_setting)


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
    wordy = not re.search(rb"[0-9]", _TECHNICAL.sub(b"", value))
    return wordy and (
        value_words <= name_words
        or (len(name_words) > 1 and name_words <= value_words)
        or bool(_NAME_IN_QUOTES.fullmatch(value))
    )


def _is_bare_literal(text: bytes, start: int, operator: bytes, is_setting: bool) -> bool:
    """Check whether an unquoted value is a literal."""
    rest = text[start : start + CONTEXT_BYTES]
    word = match[0] if (match := _WORD.match(rest)) else b""
    bare = word.rstrip(b",;")
    if (is_random(bare) and b"." not in bare) or (_GENERATED.fullmatch(bare) and not is_wordy(bare)):
        return True
    match = _NAME.match(word)
    if match is None:
        if _OPENING.match(word):
            return is_random(word) or (len(word) > 7 and is_setting and word[:1] not in b"\"'`([{<\\")
        return is_setting or not (word.rstrip(b",;)").isdigit() and is_source_code(text, start))
    name, after = match[0], word[match.end() :]
    if _TYPE.fullmatch(name) or _PREFIXED_STRING.match(word) or _OWNER.match(name) or _YAML_REFERENCE.match(rest):
        return False
    if after.startswith((b"->{", b"->[")):
        return False  # an element in Perl
    has_digits = re.search(rb"[0-9]", _TECHNICAL.sub(b"", ALGORITHM_NAME.sub(b"", name))) is not None
    if after[:1] in (b"(", b"[", b"{", b"<"):
        closed = word[-1:] in b"()[]{}>,;\"'" or b"." in name or b"_" in name
        return not closed and re.search(rb"[0-9]", word) is not None and not is_source_code(text, start)
    if (is_random(name) and b"." not in name) or (is_setting and after[:1] not in (b",", b")") and name[:1] != b"$"):
        return True
    if after and after[:1] not in b",;)]}\"'`.:=|&?":
        return (
            has_digits or after[:1] in b"-@#" or not is_source_code(text, start)
        )  # no identifier has these characters
    if has_digits:
        plain = not after and b"." not in name and b"_" not in name and operator in (b": ", b"=", b" is ", b" ")
        return (
            plain
            or not _NUMBERED_NAME.fullmatch(name)
            or (len(name) > 30 and is_random(name))
            or not is_source_code(text, start)
        )
    return not (_CONTINUED.match(rest, len(word)) or _is_variable(name, operator, after) or is_source_code(text, start))


def _is_variable(name: bytes, operator: bytes, after: bytes) -> bool:
    """Check whether a word without digits is an identifier, by its spelling and the characters around it."""
    text_of_name = name.decode()
    compound = len(split_words(text_of_name)) > 1
    if (
        mentions_secret(text_of_name)
        and not after.strip(b",;)]}.")
        and (b"." in name or operator != b": " or not compound)
    ):
        return True
    ends_statement = after in (b",", b";", b")", b"),", b");") and operator != b"="
    return ends_statement or (compound and operator == b" = " and name[:1].islower())


def is_source_code(text: bytes, position: int) -> bool:
    """Check whether the text around a position looks like source code rather than configuration or prose."""
    before = text[max(0, position - CONTEXT_BYTES) : position].rpartition(b"\x00")[2]
    return _SOURCE_CODE.search(before + text[position : position + CONTEXT_BYTES].partition(b"\x00")[0]) is not None
