"""Find generated passwords in any format, by how random they are and by the words near them. Pure.

    echo 'q7#<Vb$x(2;k' | docker login --password-stdin
    new PDO($dsn, 'shop', 'q7#<Vb$x(2;k');

This module knows neither Docker nor PHP. `randomness` picks the most random part of each word and gives the evidence
that a generator wrote it. The less the surrounding text suggests a password, the more evidence the value needs:

- directly after a word such as "password", or after an option such as `-p`, a little is enough;
- near a word that suggests a login, before or after it and also in another line, it needs more;
- near a word for an account it needs much evidence, and a symbol that identifiers and encodings do not have;
- without any such word no evidence is enough, because regular expressions and drawings look just as random.

Each word is read at most twice, and only a fixed number of bytes around it, so the work is linear.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

import re2

from sluicegate.policies.output.decodings import ENTRY_SEPARATOR, Layer
from sluicegate.policies.output.generated import is_in_escaped_text, is_in_program
from sluicegate.policies.output.literals import is_appended_variable
from sluicegate.policies.output.randomness import RandomPart, find_random_part
from sluicegate.policies.output.secret_validators import GENERATED_CHARS_MIN, Span, is_generated

ANNOUNCED_BITS_MIN: Final = 4
NEAR_PASSWORD_BITS_MIN: Final = 10
NEAR_SERVICE_BITS_MIN: Final = 16
NEAR_ACCOUNT_BITS_MIN: Final = 22
BARE_IN_PROGRAM_BITS_MIN: Final = 24
"""The evidence that a value needs in each kind of place, in bits."""
NEAR_BYTES: Final = 120
"""How far a word that suggests a login may be from the value."""
WORD_BYTES_MAX: Final = 200
"""A longer word is minified code or an encoding. `generated` still finds a password there by its name."""
PLAIN_CHARS_MAX: Final = 32
"""A longer value without symbols is a hash or an encoding."""
SYMBOL_SHARE_MAX: Final = 0.6
"""With more symbols, a value needs a word for a password or a service near it."""
CACHED_WORDS_MAX: Final = 4096

_PASSWORD_WORDS: Final = (
    rb"assw[od]|passphrase|pass(?:\b|_)|pwd?(?:\b|_)|kennwort|cred(?:ential|s\b)|log[io]n|secret|psk\b|"
    rb"(?:\b|_)auth\"? ?[=:( ]|identified by"
)
"""Words for a password, or for a user name with a password."""
_SERVICE_WORDS: Final = (
    rb"dsn\b|sql|maria|postgres|mongo|redis|ldap|smtp|jdbc|mosquitto|connect(?:ion)?\(|@tcp\(|:[56]432:|curl -|"
    rb"sudo | -[pu] |[ /]-?-?user[:=]|(?:add|create|set|super)_?user|user(?:add|list)"
)
"""Services that ask for a password, ways to connect to them, and ways to name or create a user."""
_ACCOUNT_WORDS: Final = rb"user|admin|root|account|auth(?:[^o]|ori)|token|connect|ssh|ftp"
"""These also stand near identifiers of all kinds, so they count only for a value with symbols."""
_PASSWORD_WORD: Final = re.compile(_PASSWORD_WORDS)
_SERVICE_WORD: Final = re.compile(_SERVICE_WORDS)
_ACCOUNT_WORD: Final = re.compile(_ACCOUNT_WORDS)
_PASSWORD_OR_SERVICE_WORD: Final = re2.compile(b"(?i)%b|%b" % (_PASSWORD_WORDS, _SERVICE_WORDS))
_ANNOUNCEMENT: Final = re.compile(
    rb"(?:(?i:pass(?:word|wd|phrase)?|pw|identified by)(?:[^\n\x00]{0,60}(?: is| to| now|:))?[\s\x01:=*|(]+|"
    rb" -[apwP] ?| (?:-u|--user) [\"']?\w+:)\\?[\"'`]?\Z"
)
"""The end of the text before a value, if that text says that the password comes next."""
_OTHER_LABEL: Final = re.compile(
    rb"(?i)(?:id|nonce|salt|state|session|hash|digest|sum|tag|name|commit|version|request|trace|file|algorithm|key|token|cursor|"
    rb"\b(?:at|in|host|h1|sha[0-9]+))[\\\"']*[ \t\x01:=]+[\\\"']*\Z"
)
"""The same, if that text says that something else comes next."""
_AFTER_BASE64_LINE: Final = re.compile(rb"[A-Za-z0-9+/]{60}\r?\n\Z")
"""The same, if the value starts a line that continues a block of base64."""
_SUMMARY_WITH_TEXT: Final = re.compile(rb" bytes, sha256 [0-9a-f]{64}\]\n")
"""How `summarize_binary` introduces the text that it found in a binary part."""
_USER_LABEL: Final = re.compile(rb"(?i)user_?name\W{0,2}(?: = |: |\x01)\W{0,2}\Z")

_RUN: Final = re.compile(rb"[!-~]{%d,}" % GENERATED_CHARS_MIN)
_REST_OF_RUN: Final = re.compile(rb"[!-~]{0,%d}" % WORD_BYTES_MAX)
_ODD_JOINT: Final = (
    rb"(?:[a-z][A-Z][!-`{-~]|[A-Z]{2}[a-z]|[0-9][g-zG-SU-Y]|[g-zG-SU-Y][0-9]|[!#$%*?@^~|+][!-~]|[!-~][!#$%*?@^~|+]|"
    rb"[&<>;`}\])][A-Za-z0-9]|[0-9A-Z][(\[{<&])"
)
"""A change between kinds of characters that is common in random text, and rare in names, numbers and hashes."""
_MIXED_RUN: Final = re2.compile(rb"[!-~]*%b[!-~]{0,5}%b[!-~]{0,5}%b[!-~]*" % (_ODD_JOINT, _ODD_JOINT, _ODD_JOINT))
_SEPARATORS: Final = (
    rb",(?<=[\"'],)(?=\\?[\"'])|:(?<=[\"']:)(?=\\?[\"'])|<(?<=><)(?=[a-z]{2})|<(?=/[a-z]{2,}>)|"
    rb"@(?=(?:tcp[46]?|unix)\()"
)
"""What stands between two strings, at a tag, or before the host in Go's `user:password@tcp(host)`."""
_BETWEEN_VALUES: Final = re.compile(_SEPARATORS)
_ESCAPE: Final = re.compile(rb"\\[nrt\"\\]")
_INSIDE_URL: Final = re.compile(rb"://[^\s\x00,;|\"'\\]*\Z")
_STRING_START: Final = re.compile(rb"([\"'`])(?:[\w.@-]+[:=]|[\\\"'`]{1,3})?\Z")
_STRING_END: Final = re.compile(rb"\\*[\"'`][\\\"'`,;:)\]}]{0,4}")
"""A password may itself start or end with a quote, which `randomness` leaves out."""
_WORD_END: Final = re.compile(rb"[\s\x00]|\\n|\"[,\]}]|\Z")
_LIKE_CODE: Final = re.compile(rb"\A\W*[A-Za-z_][a-z_0-9]{2,}[.(\[<]|\(.*\)\W*\Z|[(\[][\"']|\A/\^|\\\Z|\{[0-9,]+\}")
_NOT_ALPHANUMERIC: Final = re.compile(rb"[^A-Za-z0-9]")
_SYMBOL: Final = re.compile(rb"[^\w+/.=:-]")
"""A character that identifiers, paths, hashes and base64 do not have."""
_CLEARLY_ORDINARY: Final = re.compile(
    rb"\W{0,3}+(?:[\w+/-]{48}.*|[0-9a-fTZ:./-]++\W{0,3}|(?>(?:(?>[A-Z]?[a-z]{2,}|[A-Z]{3,})[._(),:;\"'/=\[\]-]*+)+))"
)
"""An encoding, a number or hash, or words with plain punctuation. This check only saves time."""
_OTHER_VALUES: Final = {
    "a time or a date": rb"[0-9]:[0-9]{2}:[0-9]{2}|[0-9]{4}-[0-9]{2}-[0-9]{2}",
    "a UUID or a hash": rb"(?i:[0-9a-f]{8}-[0-9a-f]{4}-|\A(?:sha|md|h)[0-9]+[:-])|\A\$[0-9a-z-]{1,13}\$.{20}",
    "a number": rb"0x[0-9A-Fa-f]{3}|[0-9]\.[0-9]+[eE][+-][0-9]",
    "a version": rb"[0-9]\.[0-9]+\.[0-9]|\A[A-Z]?[a-z]{3,}[<>]=?[0-9.]+\Z",
    "an IP address": rb"\A\W?(?:[0-9a-f]{0,4}[:.]){3}|[0-9a-f]{4}::",
    "an email address": rb"@[\w.-]{2,}\.(?:[a-z]{2,3}|local)\b|\A<?[0-9]{5,}\+\w+\Z",
    "a user's handle": rb"\A\(?@[A-Za-z-]+[0-9]*\)?\Z",
    "a URL or a path": rb"[a-z]{2}://|\A//|/[a-z_.-]{3,}/|\?\w+=\w+&\w+=|&\w+=.*&\w+=",
    "base64": rb"\A[\w+/-]{14,}==?\Z|;base64,|=\\?\">\Z|%3D\Z|=\?[\w-]+\?[bqBQ]\?",
    "escapes": rb"(?:%[0-9A-Fa-f]{2}.*){2}|(?:\\x[0-9A-Fa-f]{2}.*){2}|\\u[0-9A-F]{4}|\\[nr]\Z|\[[0-9;]+m",
    "a format or a usage line": rb"(?:%[A-Za-z][:/-]?){3}|\[-\w\|",
    "a list of characters": rb"ABCDEF|#\$%&|a-z0-9|\[0-[0-9]\]|\[\^.{1,8}\][*+]|\[\w+\]\?\[",
    "a whole regular expression": rb"\As/.*/.*/|\A/?\^.*[$/],?\Z|\A/.*/g,?\Z|\A\(?r'[(^\\]",
    "a part of one": rb"\(\?(?:P?<|[:=!])|(?:\\[bdswS.].*){2}|\\\(.*\\\)|\(\w+\|\w+\||\|\w\|\w\|",
    "HTML or XML": rb"</h[1-6]>|<br/>|<div>|\A<(?:[a-z]{1,2}|(?:[A-Z][a-z]+){2,})>|\A[a-z]+=\"\w+\Z",
    "Markdown or reStructuredText": rb"\A:[a-z]+:`|`\]\[[0-9]\]|\(``|\A\*\"\w+\"\*",
    "a call": rb"\A\w+\(+[\w,*]+\)+\.?\Z|\w\)\.[A-Z][a-z]+\(|\A:\w+\(\*?[a-z]+\)",
    "other code": rb"\A\+?\\[a-z]{3,}\\|\A<[\w/]+\.h>|<[uif](?:8|16|32|64)>|\"=>|\A\\\"\w+\\?\Z",
    "a constant": rb"\A[A-Z]{3,}_[A-Z0-9_]+\b|[A-Z]{3},[A-Z]{3}|\A\$?[A-Z]{3,}\.[A-Z]{3}",
    "an identifier": rb"[a-z]{3}_[a-z0-9]{3,}_|\A[a-z]{3,}_[A-Za-z0-9]{14,}\Z",
    "a standard's name": rb"RFC[0-9]{3}|IPv[46]|-SHA[0-9]|\A[a-z]{3,}[0-9]{2,}-[a-z]{2,}[0-9]*\Z",
}
"""What else has characters in an unusual order. About one generated password in 500 matches by chance."""
_OTHER_VALUE: Final = re.compile(b"|".join(_OTHER_VALUES.values()))


def find_unnamed_passwords(layer: Layer) -> Iterator[Span]:
    """Yield the span of each value that is random enough for the text around it."""
    if _has_text_of_binary(layer):
        return
    data, is_decoded = layer.data, _is_decoded(layer)
    find_candidate = lru_cache(CACHED_WORDS_MAX)(_find_candidate)  # for this scan only, so that no secret is kept
    for offset, word in _split_words(data):
        if part := find_candidate(word):
            start, end = offset + part.start, offset + part.end
            if _is_password(data, start, end, part.evidence_bits, is_decoded=is_decoded):
                yield start, end


def _has_text_of_binary(layer: Layer) -> bool:
    """Check whether the document has the printable bytes of a picture or an archive, all of which look random."""
    return _has_text_of_binary(layer.parent) if layer.parent else _SUMMARY_WITH_TEXT.search(layer.data) is not None


def _is_decoded(layer: Layer) -> bool:
    """Check whether the text comes from base64 or hex. An ordinary name that is read as base64 gives random text."""
    return layer.kind == "runs" or (layer.parent is not None and _is_decoded(layer.parent))


def _find_runs(data: bytes) -> Iterator[Span]:
    """Yield the runs of printable characters that are worth a look. Examining all would double the time of a scan."""
    yield from (run.span() for run in _MIXED_RUN.finditer(data))
    reach = NEAR_BYTES + WORD_BYTES_MAX
    search_from = read_to = 0
    while search_from < len(data) and (login := _PASSWORD_OR_SERVICE_WORD.search(data, search_from)):
        start = max(read_to, login.start() - reach)
        search_from = login.end() + NEAR_BYTES  # the stretch below also covers the logins up to here
        stop = search_from + NEAR_BYTES
        read_to = rest.end() if (rest := _REST_OF_RUN.match(data, stop)) else stop
        yield from (run.span() for run in _RUN.finditer(data, start, read_to))


def _split_words(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield each word with its offset. Words end at spaces, and between the values of compact JSON or XML."""
    for start, end in sorted(set(_find_runs(data))):
        run = data[start:end]
        if _ESCAPE.search(run) and (run.count(b"\\n") > 1 or is_in_escaped_text(data, start)):
            continue  # the scan reads this text again without its escapes
        words, word_start = [], start
        for separator in _BETWEEN_VALUES.finditer(data, start, end):
            words.append((word_start, data[word_start : separator.start()]))
            word_start = separator.end()
        words.append((word_start, data[word_start:end]))
        # A search near a login can begin or end inside a word. Any short piece of a picture in base64 looks random.
        if _is_printable(data, end):
            del words[-1:]
        if start > 0 and _is_printable(data, start - 1):
            del words[:1]
        yield from words


def _is_printable(data: bytes, position: int) -> bool:
    return b"!" <= data[position : position + 1] <= b"~"


def _find_candidate(word: bytes) -> RandomPart | None:
    """Return the part of a word that may be a password, whatever surrounds the word."""
    if not GENERATED_CHARS_MIN <= len(word) <= WORD_BYTES_MAX:
        return None
    if _CLEARLY_ORDINARY.fullmatch(word):
        return None
    part = find_random_part(word)
    if part is None or part.evidence_bits < ANNOUNCED_BITS_MIN:
        return None
    value = word[part.start : part.end]
    return part if is_generated(value, is_expected=True) and not _OTHER_VALUE.search(value) else None


def _is_password(data: bytes, start: int, end: int, evidence_bits: float, *, is_decoded: bool) -> bool:
    value = data[start:end]
    before, after = data[max(0, start - NEAR_BYTES) : start], data[end : end + NEAR_BYTES]
    required_bits = _get_required_bits(value, before, after)
    is_near_login = required_bits <= NEAR_SERVICE_BITS_MIN
    if evidence_bits < required_bits or (is_decoded and required_bits > ANNOUNCED_BITS_MIN):
        return False
    if is_appended_variable(data, start):
        return False
    if not is_near_login and (_is_mostly_symbols(value) or is_in_program(data, start, end)):
        return False  # programs are full of patterns and formats, and of words such as "user" and "token"
    if _is_in_string(before, after) or after.startswith(b"@") or not is_in_program(data, start, end):
        return True
    # A program has its passwords in quotes. But a log or a shell session can look like a program.
    is_whole_word = _WORD_END.match(after) is not None
    is_strong = evidence_bits >= BARE_IN_PROGRAM_BITS_MIN and _has_symbol(value)
    return is_near_login and is_whole_word and is_strong and not _LIKE_CODE.search(value)


def _get_required_bits(value: bytes, before: bytes, after: bytes) -> float:
    """Return the evidence that a value needs between these texts. It is infinite where no evidence is enough."""
    if _INSIDE_URL.search(before):
        return math.inf  # URLs are full of identifiers, and `generated` reads their passwords
    if _USER_LABEL.search(before):
        return math.inf
    has_symbol = _has_symbol(value)
    if not has_symbol and (len(value) > PLAIN_CHARS_MAX or _OTHER_LABEL.search(before)):
        return math.inf
    if not has_symbol and _AFTER_BASE64_LINE.search(before):
        return math.inf
    if _ANNOUNCEMENT.search(before):
        return ANNOUNCED_BITS_MIN
    if not has_symbol:  # it may be an identifier, so a word in another field of a document says too little
        before, after = before.rpartition(ENTRY_SEPARATOR)[2], after.partition(ENTRY_SEPARATOR)[0]
    surroundings = (before + b" " + after).lower()
    if _PASSWORD_WORD.search(surroundings):
        return NEAR_PASSWORD_BITS_MIN
    if _SERVICE_WORD.search(surroundings) and (has_symbol or not value.islower()):
        return NEAR_SERVICE_BITS_MIN
    if not has_symbol:
        return math.inf
    return NEAR_ACCOUNT_BITS_MIN if _ACCOUNT_WORD.search(surroundings) else math.inf


def _has_symbol(value: bytes) -> bool:
    """Brackets and punctuation around a value do not count, because sentences put them around identifiers."""
    return _SYMBOL.search(value.strip(b"()[],;\"'`\\")) is not None


def _is_mostly_symbols(value: bytes) -> bool:
    """Regular expressions are. A generator draws a letter or a digit at least two times in three."""
    return len(_NOT_ALPHANUMERIC.findall(value)) > SYMBOL_SHARE_MAX * len(value)


def _is_in_string(before: bytes, after: bytes) -> bool:
    """Check whether a value is a whole string in quotes, or the end of one after a name: `'root:...'`."""
    opening = _STRING_START.search(before)
    closing = _STRING_END.match(after)
    return opening is not None and closing is not None and opening[1] in closing[0]
