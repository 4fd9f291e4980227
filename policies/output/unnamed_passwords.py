"""Find generated passwords in any format, by how random they are and by the words near them. Pure.

No list of formats is complete, and a password in an unlisted format would be released. For example, no detector knows
the program `shopctl`:

    >>> command = b"shopctl login ann 'q7#<Vb$x(2;k'"
    >>> [command[start:end] for start, end in find_unnamed_passwords(Layer(command), build_word_cache())]
    [b'q7#<Vb$x(2;k']

This module needs no knowledge of the format. `randomness` picks the most random part of each word and measures the
evidence that a generator wrote it. The less the surrounding text suggests a password, the more evidence a value needs:

- directly after a word such as "password", or after an option such as `-p`, a little is enough;
- near a word that suggests a login, before or after it and also in another line, it needs more;
- near a word for an account it needs much evidence, and a symbol that identifiers and encodings do not have;
- in a series of such values that begins below the word "password", as in the column of a table, it needs as much as
  near that word, however long the series is;
- in a list that this word announces, with hardly any other word between the values, a little is enough for each;
- without any such word no evidence is enough, because regular expressions and drawings look just as random.

Each word is read at most a few times, and only a fixed number of bytes around it, so the work is linear.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Final

import re2

from sluicegate.policies.output.decodings import ENTRY_SEPARATOR, Layer
from sluicegate.policies.output.generated import is_in_escaped_text, is_in_program
from sluicegate.policies.output.literals import is_appended_variable
from sluicegate.policies.output.public_values import NAMED_DIGEST, is_public_value
from sluicegate.policies.output.randomness import RandomPart, find_random_part
from sluicegate.policies.output.secret_validators import GENERATED_CHARS_MIN, Span, is_generated
from sluicegate.policies.parsing.work import spend

ANNOUNCED_BITS_MIN: Final = 4
NEAR_PASSWORD_BITS_MIN: Final = 10
NEAR_SERVICE_BITS_MIN: Final = 16
NEAR_ACCOUNT_BITS_MIN: Final = 22
BARE_IN_PROGRAM_BITS_MIN: Final = 24
"""The evidence that a value needs in each kind of place, in bits."""
NEAR_BYTES: Final = 120
"""How far a word that suggests a login may be from the value."""
SERIES_GAP_BYTES: Final = 600
"""How far the values of a series may be from each other, and the first one from the word "password"."""
SERIES_LENGTH_MIN: Final = 3
LIST_GAP_WORDS: Final = 3
"""How many other words may stand before each value of a list, such as the name of its user."""
WORD_BYTES_MAX: Final = 200
"""A longer word is minified code or an encoding. `generated` still finds a password there by its name."""
PLAIN_CHARS_MAX: Final = 32
"""A longer value without symbols is a hash or an encoding."""
SYMBOL_SHARE_MAX: Final = 0.6
"""With more symbols, a value needs a word for a password or a service near it."""
CACHED_WORDS_MAX: Final = 100_000

_PASSWORD_WORDS: Final = (
    rb"assw[od]|passphrase|pass(?:\b|_)|pwd?(?:\b|_)|kennwort|cred(?:ential|s\b)|log[io]n|secret|psk\b|"
    rb"(?:\b|_)auth\"? ?[=:( ]|identified by"
)
"""Matches a word for a password or a login: `password`, `pwd`, `credentials`, `login`."""
_SERVICE_WORDS: Final = (
    rb"dsn\b|sql|maria|postgres|mongo|redis|ldap|smtp|jdbc|mosquitto|connect(?:ion)?\(|@tcp\(|:[56]432:|curl -|"
    rb"sudo | -[pu] |[ /]-?-?user[:=]|(?:add|create|set|super)_?user|user(?:add|list)"
)
"""Matches a service that asks for a password, or a way to connect or to name a user: `redis`, ` -u `, `useradd`."""
_ACCOUNT_WORDS: Final = rb"user|admin|root|account|auth(?:[^o]|ori)|token|connect|ssh|ftp"
"""Matches a word for an account: `user`, `admin`.

Such words also appear near identifiers of all kinds, so they count only for a value with symbols.
"""
_PASSWORD_WORD: Final = re.compile(_PASSWORD_WORDS)
_SERVICE_WORD: Final = re.compile(_SERVICE_WORDS)
_ACCOUNT_WORD: Final = re.compile(_ACCOUNT_WORDS)
_PASSWORD_OR_SERVICE_WORD: Final = re2.compile(b"(?i)%b|%b" % (_PASSWORD_WORDS, _SERVICE_WORDS))
_SERIES_HEADING: Final = re2.compile(rb"(?i)\bpassw(?:or)?ds?\b")
_LIST_HEADING: Final = re2.compile(rb"(?i)(?:passw(?:or)?d|passphrase|pwgen)s?(?:\.txt|\.csv|\.lst|[^\w./-]|\.\s)")
"""Matches a word that may announce a list: `passwords:`, `passwords.txt`, but not the name `password-reset-4kq7z`."""
_WORD_WITH_LETTER: Final = re.compile(rb"(?<![!-~])[!-@\[-`{-~]*+[A-Za-z][!-~]*+")
"""Matches a word, but not a bullet, a rule or the number of a line."""
_HEX_AT_END_OF_LINE: Final = re.compile(rb"(?:[\w.@-]{1,40}:)?[\"'`]?([0-9a-f]{16,32})[\"'`,]{0,2}(?=[\r\n\x00}]|\Z)")
"""Matches the output of `openssl rand -hex` (group 1). A checksum precedes a file's name, and a commit is longer."""
_LINE_END: Final = re.compile(rb"[\n\x00]")
_ANNOUNCEMENT: Final = re.compile(
    rb"(?:(?i:pass(?:word|wd|phrase)?|pw|identified by)(?:[^\n\x00]{0,60}(?: is| to| now|:))?[\s\x01:=*|(]+|"
    rb" -[apwP] ?| (?:-u|--user) [\"']?\w+:)\\?[\"'`]?\Z"
)
"""Matches the end of the text before a value if it announces a password: `password for root is `, ` -p `."""
_OTHER_LABEL: Final = re.compile(
    rb"(?i)(?:id|nonce|salt|state|session|hash|digest|sum|tag|name|commit|version|request|trace|file|algorithm|key|token|cursor|"
    rb"\b(?:at|in|host|h1|sha[0-9]+))[\\\"']*[ \t\x01:=]+[\\\"']*\Z"
)
"""Matches the end of the text before a value if it announces something else: `request_id=`, `commit `."""
_AFTER_BASE64_LINE: Final = re.compile(rb"[A-Za-z0-9+/]{60}\r?\n\Z")
"""Matches a full line of base64 with its line break. A value directly after it continues the base64."""
_SUMMARY_WITH_TEXT: Final = re.compile(rb" bytes, sha256 [0-9a-f]{64}\]\n")
"""Matches the end of a summary from `summarize_binary` that the text inside the binary part follows."""
_USER_LABEL: Final = re.compile(rb"(?i)user_?name\W{0,2}(?: = |: |\x01)\W{0,2}\Z")
"""Matches the label of a user name, which may be generated but is not a password: `username: `."""

_RUN: Final = re.compile(rb"[!-~]{%d,}" % GENERATED_CHARS_MIN)
"""Matches printable ASCII without spaces that is long enough for a generated password: `q7#<Vb$x(2;k`."""
_REST_OF_RUN: Final = re.compile(rb"[!-~]{0,%d}" % WORD_BYTES_MAX)
_ODD_JOINT: Final = (
    rb"(?:[a-z][A-Z][!-`{-~]|[A-Z]{2}[a-z]|[0-9][g-zG-SU-Y]|[g-zG-SU-Y][0-9]|[!#$%*?@^~|+][!-~]|[!-~][!#$%*?@^~|+]|"
    rb"[&<>;`}\])][A-Za-z0-9]|[0-9A-Z][(\[{<&])"
)
"""Matches a change between kinds of characters that is typical of random text: `q7`, `#<`, `2(`.

Such changes are rare in names, numbers and hashes.
"""
_MIXED_RUN: Final = re2.compile(rb"[!-~]*%b[!-~]{0,5}%b[!-~]{0,5}%b[!-~]*" % (_ODD_JOINT, _ODD_JOINT, _ODD_JOINT))
"""Matches a run with three such changes close together: `q7#<Vb$x(2;k`."""
_SEPARATORS: Final = (
    rb",(?<=[\"'],)(?=\\?[\"'])|:(?<=[\"']:)(?=\\?[\"'])|<(?<=><)(?=[a-z]{2})|<(?=/[a-z]{2,}>)|"
    rb"@(?=(?:tcp[46]?|unix)\()"
)
"""Matches what separates two values without a space: the comma in `"a","b"`, a tag, or the at sign in `pw@tcp(`."""
_BETWEEN_VALUES: Final = re.compile(_SEPARATORS)
_ESCAPE: Final = re.compile(rb"\\[nrt\"\\]")
r"""Matches an escape of JSON: `\n`, `\"`."""
_INSIDE_URL: Final = re.compile(rb"://[^\s\x00,;|\"'\\]*\Z")
"""Matches the text before a value that is inside a URL: `https://shop.test/orders/`."""
_STRING_START: Final = re.compile(rb"([\"'`])(?:[\w.@-]+[:=]|[\\\"'`]{1,3})?\Z")
"""Matches an opening quote (group 1) directly before a value, or before a name and the value: `'`, `'root:`."""
_STRING_END: Final = re.compile(rb"\\*[\"'`][\\\"'`,;:)\]}]{0,4}")
"""Matches a closing quote and the punctuation after it: `');`.

Both patterns allow extra quotes, because a password may itself start or end with a quote, which `randomness` leaves
out.
"""
_WORD_END: Final = re.compile(rb"[\s\x00]|\\n|\"[,\]}]|\Z")
"""Matches what ends a word: white space, the end of the entry, or the end of a JSON string such as `",`."""
_LIKE_CODE: Final = re.compile(rb"\A\W*[A-Za-z_][a-z_0-9]{2,}[.(\[<]|\(.*\)\W*\Z|[(\[][\"']|\A/\^|\\\Z|\{[0-9,]+\}")
"""Matches a sign that a value is code or a regular expression: `row.get(`, `["`, `{2,4}`."""
_NOT_ALPHANUMERIC: Final = re.compile(rb"[^A-Za-z0-9]")
_SYMBOL: Final = re.compile(rb"[^\w+/.=:-]")
"""Matches a character that identifiers, paths, hashes and base64 do not have: `#`, `$`."""
_CLEARLY_ORDINARY: Final = re.compile(
    rb"\W{0,3}+(?:[\w+/-]{48}.*|[0-9a-fTZ:./-]++\W{0,3}|(?>(?:(?>[A-Z]?[a-z]{2,}|[A-Z]{3,})[._(),:;\"'/=\[\]-]*+)+))"
)
"""Matches an encoding, a number, a hash or plain words: `2024-03-15`, `getUser(name)`. It only saves time."""
_OTHER_VALUES: Final = {
    "a time or a date": rb"[0-9]:[0-9]{2}:[0-9]{2}|[0-9]{4}-[0-9]{2}-[0-9]{2}",
    "a UUID or the hash of a password": rb"(?i:[0-9a-f]{8}-[0-9a-f]{4}-)|\A\$[0-9a-z-]{1,13}\$.{20}",
    "a number": rb"0x[0-9A-Fa-f]{3}|[0-9]\.[0-9]+[eE][+-][0-9]",
    "a version": rb"[0-9]\.[0-9]+\.[0-9]|\A[A-Z]?[a-z]{3,}[<>]=?[0-9.]+\Z",
    "an IP address": rb"\A\W?(?:[0-9a-f]{0,4}[:.]){3}|[0-9a-f]{4}::",
    "an email address": rb"@[\w.-]{2,}\.(?:[a-z]{2,3}|local)\b|\A<?[0-9]{5,}\+\w+\Z",
    "a user's handle": rb"\A\(?@[A-Za-z-]+[0-9]*\)?\Z",
    "a URL or a path": rb"[a-z]{2}://|\A//|/[a-z_.-]{3,}/|\?\w+=\w+&\w+=|&\w+=.*&\w+=",
    "base64": rb"\A(?:\w:)?[\w+/-]{14,}==?\Z|;base64,|=\\?\">\Z|%3D\Z|=\?[\w-]+\?[bqBQ]\?",
    "escapes": rb"(?:%[0-9A-Fa-f]{2}.*){2}|(?:\\x[0-9A-Fa-f]{2}.*){2}|\\u[0-9A-F]{4}|\\[nr]\Z|\[[0-9;]+m",
    "a format or a usage line": rb"(?:%[A-Za-z][:/-]?){3}|\[-\w\|",
    "a list of characters": rb"ABCDEF|#\$%&|a-z0-9|\[0-[0-9]\]|\[\^.{1,8}\][*+]|\[\w+\]\?\[",
    "a whole regular expression": rb"\As/.*/.*/|\A/?\^.*[$/],?\Z|\A/.*/g,?\Z|\A\(?r'[(^\\]",
    "a part of one": rb"\(\?(?:P?<|[:=!])|(?:\\[bdswS.].*){2}|\\\(.*\\\)|\(\w+\|\w+\||\|\w\|\w\|",
    "HTML or XML": rb"</h[1-6]>|<br/>|<div>|\A<(?:[a-z]{1,2}|(?:[A-Z][a-z]+){2,})>|\A[A-Za-z]+=\"\w+(?:\"/?>|\Z)",
    "Markdown or reStructuredText": rb"\A:[a-z]+:`|`\]\[[0-9]\]|\(``|\A\*\"\w+\"\*",
    "a call": rb"\A\w+\(+[\w,*]+\)+\.?\Z|\w\)\.[A-Z][a-z]+\(|\A:\w+\(\*?[a-z]+\)",
    "other code": rb"\A\+?\\[a-z]{3,}\\|\A<[\w/]+\.h>|<[uif](?:8|16|32|64)>|\"=>|\A\\\"\w+\\?\Z",
    "a constant": rb"\A[A-Z]{3,}_[A-Z0-9_]+\b|[A-Z]{3},[A-Z]{3}|\A\$?[A-Z]{3,}\.[A-Z]{3}",
    "a pod and its container": rb"pod/[a-z0-9.-]+/[a-z]",
    "an identifier": rb"[a-z]{3}_[a-z0-9]{3,}_|\A[a-z]{3,}_[A-Za-z0-9]{14,}\Z",
    "a standard's name": rb"RFC[0-9]{3}|IPv[46]|-SHA[0-9]|\A[a-z]{3,}[0-9]{2,}-[a-z]{2,}[0-9]*\Z",
}
"""Patterns for other text with characters in an unusual order.

The keys only document the patterns. About one generated password in 500 matches one of them by chance.
"""
_OTHER_VALUE: Final = re.compile(b"|".join(_OTHER_VALUES.values()))


WordCache = Callable[[bytes], RandomPart | None]


def build_word_cache() -> WordCache:
    """Return a cache for the examined words of one document. Drop it with the document, so that no secret is kept."""
    return lru_cache(CACHED_WORDS_MAX)(_find_candidate)


def find_unnamed_passwords(layer: Layer, find_candidate: WordCache) -> Iterator[Span]:
    """Yield the span of each value that is random enough for the text around it."""
    if _has_text_of_binary(layer):
        return
    data, is_decoded = layer.data, _is_decoded(layer)
    for offset, word in _split_words(data, sorted(set(_find_runs(data)))):
        if part := find_candidate(word):
            start, end = offset + part.start, offset + part.end
            if _is_password(data, start, end, part.evidence_bits, is_decoded=is_decoded):
                yield start, end
    if not is_decoded:
        yield from _find_series(data, find_candidate)
        yield from _find_lists(layer, find_candidate)


def _find_lists(layer: Layer, find_candidate: WordCache) -> Iterator[Span]:
    """Yield the values of each list below the word "password", such as a CSV file with one column.

    The values need no symbol, because the list has nothing else that the heading could mean.
    """
    if not _LIST_HEADING.search(layer.data):
        return
    data, position = layer.without_margins, 0
    while heading := _LIST_HEADING.search(data, position):
        position = heading.end()
        line_end = _LINE_END.search(data, position - 1, position + NEAR_BYTES)
        heading_end = line_end.start() if line_end else position
        values: list[Span] = []
        other_words, read_to = 0, position
        while run := _WORD_WITH_LETTER.search(data, read_to, read_to + SERIES_GAP_BYTES):
            read_to = run.end()
            if found := list(_find_list_items(data, run.span(), find_candidate)):
                values += found
                position, other_words = read_to, 0
            elif run.start() >= heading_end:
                other_words += 1
            if other_words > LIST_GAP_WORDS or len(run[0]) > WORD_BYTES_MAX:
                break
        if len(values) >= SERIES_LENGTH_MIN:
            yield from values


def _find_list_items(data: bytes, run: Span, find_candidate: WordCache) -> Iterator[Span]:
    """Yield the candidates in a run of printable characters, unless the text before them calls them something else."""
    for offset, word in _split_words(data, [run]):
        if part := find_candidate(word):
            start, end = offset + part.start, offset + part.end
        elif hex_value := _HEX_AT_END_OF_LINE.match(data, offset):
            start, end = hex_value.span(1)
        else:
            continue
        before = data[max(0, start - NEAR_BYTES) : start]
        if not _is_something_else(data[start:end], before) and not is_public_value(data, start, end):
            yield start, end


def _find_series(data: bytes, find_candidate: WordCache) -> Iterator[Span]:
    """Yield the values of each series below the word "password". This needs no knowledge of the table's format."""
    heading = _SERIES_HEADING.search(data)
    while heading is not None:
        series: list[Span] = []
        last_end = read_to = heading.end()
        # The limit moves on with each value that is found.
        while run := _RUN.search(data, read_to, last_end + SERIES_GAP_BYTES):
            run_end = _skip_rest_of_run(data, run.end())
            for offset, word in _split_words(data, [(run.start(), run_end)]):
                part = find_candidate(word)
                if part is not None and _may_be_in_series(data, offset + part.start, offset + part.end, part):
                    last_end = offset + part.end
                    series.append((offset + part.start, last_end))
            read_to = run_end
        if len(series) >= SERIES_LENGTH_MIN:
            yield from series
        # A heading near the end of the stretch that was read can start a series of its own.
        heading = _SERIES_HEADING.search(data, max(last_end, read_to - SERIES_GAP_BYTES // 2))


def _skip_rest_of_run(data: bytes, position: int) -> int:
    rest = _REST_OF_RUN.match(data, position)
    return rest.end() if rest else position


def _may_be_in_series(data: bytes, start: int, end: int, part: RandomPart) -> bool:
    """Check a candidate as if it stood near the word "password". Ids and hashes form series too, and have no symbol."""
    value = data[start:end]
    if not _has_symbol(value) or _is_mostly_symbols(value):
        return False
    return _is_password(data, start, end, part.evidence_bits, is_decoded=False, is_in_series=True)


def _has_text_of_binary(layer: Layer) -> bool:
    """Check whether the document has the printable bytes of a picture or an archive, all of which look random."""
    original = layer
    while original.parent is not None:
        original = original.parent
    return _SUMMARY_WITH_TEXT.search(original.data) is not None


def _is_decoded(layer: Layer) -> bool:
    """Check whether the text comes from base64 or hex. An ordinary name that is read as base64 gives random text."""
    return layer.kind == "runs" or (layer.parent is not None and _is_decoded(layer.parent))


def _find_runs(data: bytes) -> Iterator[Span]:
    """Yield the runs of printable characters that look mixed or are near a word for a login.

    Examining every run would double the time of a scan.
    """
    yield from (run.span() for run in _MIXED_RUN.finditer(data))
    reach = NEAR_BYTES + WORD_BYTES_MAX
    search_from = read_to = 0
    while search_from < len(data):
        login = _PASSWORD_OR_SERVICE_WORD.search(data, search_from)
        if login is None:
            break
        start = max(read_to, login.start() - reach)
        search_from = login.end() + NEAR_BYTES  # the stretch below also covers the logins up to here
        read_to = _skip_rest_of_run(data, search_from + NEAR_BYTES)
        yield from (run.span() for run in _RUN.finditer(data, start, read_to))


def _split_words(data: bytes, runs: Iterable[Span]) -> Iterator[tuple[int, bytes]]:
    """Yield each word with its offset. Words end at spaces, and between the values of compact JSON or XML."""
    for start, end in runs:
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
    if _CLEARLY_ORDINARY.fullmatch(word) or NAMED_DIGEST.search(word):
        return None
    spend(10 * len(word))
    part = find_random_part(word)
    if part is None or part.evidence_bits < ANNOUNCED_BITS_MIN:
        return None
    value = word[part.start : part.end]
    if not is_generated(value, is_expected=True) or _OTHER_VALUE.search(value) or NAMED_DIGEST.match(value):
        return None
    return part


def _is_password(
    data: bytes, start: int, end: int, evidence_bits: float, *, is_decoded: bool, is_in_series: bool = False
) -> bool:
    """Check whether the candidate at this span has enough evidence for the place where it stands."""
    value = data[start:end]
    before, after = data[max(0, start - NEAR_BYTES) : start], data[end : end + NEAR_BYTES]
    spend(150)
    required_bits = _get_required_bits(value, before, after, is_in_series=is_in_series)
    is_near_login = required_bits <= NEAR_SERVICE_BITS_MIN
    if evidence_bits < required_bits:
        return False
    if is_decoded and required_bits > ANNOUNCED_BITS_MIN:
        return False  # decoding often yields random text by accident, so only an announced password counts there
    if is_appended_variable(data, start) or is_public_value(data, start, end):
        return False
    if not is_near_login and (_is_mostly_symbols(value) or is_in_program(data, start, end)):
        return False  # programs are full of patterns and formats, and of words such as "user" and "token"
    if _is_in_string(before, after) or after.startswith(b"@") or not is_in_program(data, start, end):
        return True
    # A program has its passwords in quotes. But a log or a shell session can look like a program.
    is_whole_word = _WORD_END.match(after) is not None
    is_strong = evidence_bits >= BARE_IN_PROGRAM_BITS_MIN and _has_symbol(value)
    return is_near_login and is_whole_word and is_strong and not _LIKE_CODE.search(value)


def _get_required_bits(value: bytes, before: bytes, after: bytes, *, is_in_series: bool) -> float:
    """Return the evidence that a value needs between these texts. It is infinite where no evidence is enough."""
    if _is_something_else(value, before):
        return math.inf
    has_symbol = _has_symbol(value)
    if _ANNOUNCEMENT.search(before):
        return ANNOUNCED_BITS_MIN
    if not has_symbol:  # it may be an identifier, so a word in another field of a document says too little
        before, after = before.rpartition(ENTRY_SEPARATOR)[2], after.partition(ENTRY_SEPARATOR)[0]
    surroundings = (before + b" " + after).lower()
    if not has_symbol and value.islower():
        return math.inf  # generated names look like this, such as the pod `api-9rtd4nbfld-lwh9v` beside `login-...`
    if is_in_series or _PASSWORD_WORD.search(surroundings):
        return NEAR_PASSWORD_BITS_MIN
    if _SERVICE_WORD.search(surroundings):
        return NEAR_SERVICE_BITS_MIN
    if not has_symbol:
        return math.inf
    return NEAR_ACCOUNT_BITS_MIN if _ACCOUNT_WORD.search(surroundings) else math.inf


def _is_something_else(value: bytes, before: bytes) -> bool:
    """Check whether a value is an identifier, a user name or a part of an encoding, however random it is."""
    # URLs are full of identifiers, and `generated` reads their passwords.
    if _INSIDE_URL.search(before) or _USER_LABEL.search(before):
        return True
    if _has_symbol(value):
        return False
    return len(value) > PLAIN_CHARS_MAX or bool(_OTHER_LABEL.search(before) or _AFTER_BASE64_LINE.search(before))


def _has_symbol(value: bytes) -> bool:
    """Check whether a value contains a symbol. Brackets and punctuation at its edges belong to the sentence."""
    return _SYMBOL.search(value.strip(b"()[],;\"'`\\")) is not None


def _is_mostly_symbols(value: bytes) -> bool:
    """Check whether a value consists mostly of symbols, as a regular expression does.

    A password generator draws a letter or a digit at least two times out of three.
    """
    return len(_NOT_ALPHANUMERIC.findall(value)) > SYMBOL_SHARE_MAX * len(value)


def _is_in_string(before: bytes, after: bytes) -> bool:
    """Check whether a value is a whole string in quotes, or the end of one after a name: `'root:...'`."""
    opening = _STRING_START.search(before)
    closing = _STRING_END.match(after)
    return opening is not None and closing is not None and opening[1] in closing[0]
