"""Validators that tell a real secret from a placeholder, an ordinary word or a reference to a secret.

Manuals and configuration files are full of values such as `${DB_PASSWORD}` and `<your-token>`. Redacting them would
protect nothing and would hide what the agent needs to know. Each validator receives a text and the span of a value,
and returns the span to redact or None.

    >>> password(b"hunter2", 0, 7)
    (0, 7)
    >>> password(b"${DB_PASSWORD}", 0, 14) is None
    True

The validators differ in how much they demand. `marked_secret` accepts nearly everything, `password` also rejects
common words, `secret` requires a mix of characters, and `random_key` requires a long random value. `naming` chooses
among them by the name of the value. `sluicegate.policies.output.validators` lists those that detectors can name.
"""

from __future__ import annotations

import binascii
import json
import math
import re
from collections import Counter
from typing import Final

from sluicegate.policies.output.label_table import load_label_table
from sluicegate.policies.output.public_values import is_public_value

Span = tuple[int, int]

_UUID: Final = re.compile(rb"(?i)[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
"""Matches a UUID: `550e8400-e29b-41d4-a716-446655440000`."""
_HEX: Final = re.compile(rb"(?i)[0-9a-f]+")
_NUMBER: Final = re.compile(rb"[-+]?[0-9][0-9.,:_-]*")
"""Matches a number, with any separators: `-1,024.50`."""
_WORDS: Final = re.compile(rb"[A-Za-z]+(?:(?:[-_./: ]|->|::)[A-Za-z]+)*[.,;:!?]?")
"""Matches words without digits that punctuation or spaces join: `same-origin`, `Auth::token`."""
_TIME: Final = re.compile(rb"[0-9]{4}-[0-9]{2}-[0-9]{2}(?:[T ].*)?")
"""Matches an ISO date with an optional time: `2024-03-15T12:00:00Z`."""
_PLACEHOLDER: Final = re.compile(
    rb"(?i)[$%][{(].*|(?-i:\$[A-Z_][A-Z0-9_]*|%[A-Z_]+%)|\{\{.*|<[^>]*>?|\[[^\]]*\]?|(.)\1*|[x*.#_-]+|.*\*{3,}.*|(?:.*[^a-z0-9])?example.*|.*(?:redacted|placeholder|"
    rb"change[-_]?me|your[-_ ]|dummy|fake).*|process\.env.*|os\.environ.*|secrets\..*|vault:.*|arn:.*|https?://[^@]*|"
    rb"[a-z_.]+\(.*|\$[a-z_]+|\$[0-9]|#?\{[\w.:?!\[\]]*\}?|%[sdvqr]\W*|.*(?:\.\.\.|\xe2\x80\xa6)|\(sensitive.*"
)
"""Matches a stand-in for a secret: `${DB_PASS}`, `<token>`, `xxxx`, `changeme`, `os.environ["PW"]`, `sk-...`."""
_REFERENCE: Final = re.compile(
    rb"(?:\.{0,2}|~)/[a-z_.][a-z0-9_.-]*(?:/[\w.@ -]*)*|/Users/.*|[A-Z]:\\.*|#/.*|"  # a path
    rb"#[a-z]+(?:-[a-z]+){2,}|"  # a heading of a page
    rb"(?:\$[A-Z_]{3,}|\$\(\w+\)|%[A-Z_]+%)(?:[/\\]+[\w.-]+)+|"  # a path below a variable
    rb"\$[a-z_]+(?:/[\w.-]+)+\.[a-z]{2,4}#?|"  # a file below a variable, and the start of a comment
    rb"AWS4-HMAC-SHA256|"  # a scheme of authorization
    rb"[a-z_-]+/[0-9]{8}/[\w-]+/[\w-]+/(?:aws|goog)4_request,?|"  # its scope, with words in place of a key
    rb"(?:workspace:)?(?:[<>]=?|~[>=]|[~^]) ?(?:[0-9]{1,3}|[0-9]{1,4}\.[0-9.x*]{1,12})"  # a range of versions
    rb"(?:[ ,|]+[<>=!~^][<>=!~^ ,|0-9.x*]*)?|"
    rb"workspace:[*^~]|"
    rb"[0-9]{1,7} bytes|"  # the size that `kubectl describe` prints in place of a secret
    rb"(?:required|nullable|sometimes|string|bail)(?:\|[a-z_]+(?::[^|]*)?)+|"  # rules of validation, as in Laravel
    rb"[\w./-]+\.(?:json|ya?ml|txt|pem|key|crt|[cm]?js|ts|py|go|html|css|md)|"  # a file
    rb"[~^<>=v ]*[0-9]+\.[0-9x]+\.[0-9x]+(?:[ -].*)?|sha[0-9]+[-:].*|"  # a version, a hash
    rb"(?:https?://|urn:)[^@]*|"  # an address
    rb".*(?:\$\{[A-Za-z_{]|\{\{[ .-]|\{% |%\(\w+\)s|\$\([a-z]+ |\{[a-z_.]{3,}\}|[ :=]%[sv]\b|=\{\}).*"  # a template
)
"""Matches a value that refers to something else: `/run/secrets/db`, `^1.2.0`, `{{ vault_password }}`."""
_DEPENDENCY: Final = re.compile(rb"npm:(?:@?[a-z0-9/._-]+@)?[~^]?[0-9]+\.[0-9x]+\.[0-9x]+(?:[ -].*)?")
"""Matches a dependency as Yarn writes it: `npm:^4.0.0`."""
_REGULAR_EXPRESSION: Final = re.compile(
    rb"\[[^\[\]]{0,40}(?:a-[fz]|A-[FZ]|0-9)[^\[\]]{0,40}\](?![A-Za-z0-9])|\A\^?\(\?[:=!i]|"
    rb"\A\^\\+[dws][+*{]|\\\(\w+\\+\||\\\.\w+\\+\."
)
"""Matches a part of a regular expression that a generated password is unlikely to contain: `[a-z0-9]`, `(?:`."""
_LONG_OPTION: Final = re.compile(rb"--[a-z]{2,}[a-z-]*")
"""Matches the next option of a command, which follows an option that takes no value: `--fail-at-end`."""
_COMMAND: Final = re.compile(
    rb"[a-z][\w./-]{0,40}(?: [\w:.-]{1,40}){0,3} (?:--?[a-z]|&& |\\?[\"']?[a-z.*_-]*/[a-z.*_/-]+(?:[\s\\\"']|\Z))"
)
"""Matches a program with an option or a path: `jest --watch`, `jest test/login`."""
_LOOKUP_SOURCE: Final = rb"(?:files|compat|systemd|db|nis|nisplus|ldap|sss|winbind|cache|altfiles|\[!?[A-Z]+=[a-z]+\])"
_LOOKUP_SOURCES: Final = re.compile(rb"files|compat|%b(?:[ \t]+%b)+" % (_LOOKUP_SOURCE, _LOOKUP_SOURCE))
"""Matches the places where passwords are looked up, as nsswitch.conf lists them: `files systemd`."""
ALGORITHM_NAME: Final = re.compile(
    rb"(?:[Ee]d|[Xx]|[Cc]urve)(?:25519|448)|(?i:sha|aes|rsa|secp|[hrep]s|p)(?:128|224|256|384|512|521|2048|4096)(?:[kr]1)?|"
    rb"(?i:base64|pkcs(?:8|12?)|x509|ecdsa|chacha20|poly1305|pbkdf2|argon2)"
)
"""Matches a name with digits that a programmer reads as a word: `Ed25519`, `sha256`, `base64`."""
_LEDGER_ADDRESS: Final = re.compile(rb"0x[0-9A-Fa-f]{40}")
"""Matches a public Ethereum address, which is `0x` and 40 hex digits. A private key has 64 digits."""
_WORD: Final = re.compile(rb"[A-Z]?[a-z]{2,}|[A-Z]{3,}(?![a-z])")
"""Matches one word of an identifier: `get`, `Session`, `HTTP`."""
_UNPRONOUNCEABLE: Final = re.compile(rb"[^aeiouy]{5}|^[^aeiouy]+$|q[^ul]|[jvz][^aeiouysw]|[^aeiount]x")
"""Matches letters that an English word is unlikely to contain: `xkcdq`, `qa`, `zk`."""
_SHORT_WORDS: Final = frozenset(
    b"id to of by in on is as at or no db my http https ssl tls ssh jwt xml ctx cfg".split()
)
_FILE_NAME: Final = re.compile(rb"[\w/.=-]+\.[a-z][a-z0-9]{1,3}")
"""Matches a path with a file extension: `exports/2024/a81Xk.csv`."""
_TOKEN: Final = re.compile(rb"[\w+/.~=-]+")
"""Matches a value that has only the characters of base64 and of URL-safe tokens: `q1Zr-7Lm_V.x9==`."""
_ALPHABET: Final = b"abcdefghijklmnopqrstuvwxyz"
_EXAMPLE_LOGIN: Final = re.compile(
    rb"(?i)username:password@|user:pass@|(?:\w+@)?\w*:+(?:password|pass|pwd|secret)@"
    rb"(?:localhost|127\.0\.0\.1|host|hostname(?:\.com)?)(?![\w.-])"
)
"""Matches a login as manuals show it in URLs: `user:pass@`, `admin:password@localhost`.

With a real host, the second example may be a real login, so it does not match.
"""
_LATER_LOGIN: Final = re.compile(rb"(?:\A[0-9]+:|\\n)[^:]*[A-Za-z_][0-9]*:[^:]{3}")
"""Matches a login after grep's line number or an escaped line break: `12:shop:hunter2`.

The text before the line number or the line break is not a user name.
"""
_BASE64: Final = re.compile(rb"[A-Za-z0-9+/_\r\n\\-]{100}")
"""Matches 100 characters of base64, which may include line breaks."""
_BASE64_LINE_ABOVE: Final = re.compile(rb"[A-Za-z0-9+/]{60}\r?\n[^\n\x00]*\Z")
"""Matches a full line of base64 and the start of the next line, up to the end of the searched text."""
_RAW_KEY: Final = re.compile(
    rb"sgkey_(?:(?!sgkey_)"
    rb"(?:\\x[0-9a-f]{2}|\\[\\nrt']|(?:M-)?\^(?!M-)[?-_]|M-[ -~]|\$\n|[\xc0-\xff][\x80-\xbf]*|[^\x00\x01])){0,26}"
)
"""Matches a printed binary key of Sluicegate: its prefix and up to 26 bytes.

Each byte may appear as Python's `repr`, `cat -v` or a terminal shows it. The match ends before the next key.
"""
_GENERATED_CHARS: Final = re.compile(rb"[!-~]+")
_TELLING_WORD: Final = re.compile(
    rb"(?i)pass|(?-i:pwd\b|PWD\b)|secret|token|user|login|exampl|redact|change|your|dummy|fake|config|value|name|string|self|this|"
    rb"true|false|null|none|http|xxxx|\*{4}|\.{3}"
)
"""Matches a word that is typical of placeholders and code: `pass`, `your`, `config`.

One generated password in 5,000 contains such a word by chance.
"""
_IDENTIFIER: Final = rb"(?>_*(?:[a-z]+|[A-Z][a-z]+|[A-Z]+)(?:[A-Z][a-z]{2,}|[_-][a-z]+|_[A-Z]+)*[0-9]{0,3}|[0-9]+)"
"""Matches an identifier in a common naming style, or a number: `dbHost2`, `PG_PW`, `0`."""
_EXPRESSION: Final = re.compile(
    rb"[$%%#&*!@]?[({<\[]{0,2}[.$]?%b(?>(?:(?:\??\.|->|::|:-|/|[\[(][\"']?|[\"']?[\])]++[.,]?|,)%b)*)[\"']?[(\[]?[\])}>%%]*[,;]?"
    % (_IDENTIFIER, _IDENTIFIER)
)
"""A variable, a call or a path: `${PG_PW}`, `row[0].pw`, `$(cat/run/pw)`."""
_CODE_FRAGMENT: Final = re.compile(
    rb"(?:\.|::|->)[A-Za-z][a-z]{3,}[0-9]{0,2}\(|[a-z]{2}::[A-Za-z][a-z]{2}|</[a-z]{2,}>|\"\w{3,}\\?\":|[a-z]{3}&[a-z]{3,}=|"
    rb"::\w+::|\\u[0-9a-f]{4}|\[\][a-z]{3}|[A-Z][a-z]{2,}<[A-Z][a-z]{2}"
)
"""Matches a piece of code or markup: `.strip(`, `std::string`, `</div>`, `"name":`, `List<String`."""
_IRREGULAR_TOKEN: Final = re.compile(rb"(?=.*[A-Z])(?=.*[a-z])(?=.*[\W_])(?=.*[0-9][A-Za-z]|.*[A-Za-z][0-9]+\W)")
"""Matches a token that mixes cases, digits and punctuation more than a name or a path does: `xi4Eed.ee/quohY8`."""
_MIXED_CHARS: Final = re.compile(rb"[0-9][a-z]|[!#$%&*+=?@^|~;].*[A-Za-z0-9]|[A-Z].*[./].*[0-9]")
"""Matches a sequence that names rarely have, such as a digit before a small letter or an inner symbol: `7q`, `#a`."""
_LOWERCASE_NAME: Final = re.compile(rb"[\\\"']*[a-z_./:-]+(?:=[a-z_.]*)?[0-9.]*")
"""A name, or a setting with a plain value: `ssl-mode`, `host=10.0.0.1`."""
CONSONANT_CLUSTER: Final = re.compile(rb"(?i)(?![cgpst]h|ng)[b-df-gj-np-tv-z]{2}")
"""Matches two consonants in a row, which a pronounceable password does not have: `kt`.

Pairs that are one sound, such as `th` and `ng`, do not match.
"""
_BETWEEN_WORDS: Final = re.compile(rb"(?:[\W_]|(?<![A-Za-z0-9])[0-9]++(?![A-Za-z]))+")
"""Matches punctuation and free-standing numbers between words: `-2024-`."""
GENERATED_DISTINCT_MIN: Final = 7
GENERATED_CHARS_MIN: Final = 10
GENERATED_CHARS_MAX: Final = 128
WORDY_SHARE_MIN: Final = 0.72
"""The share of a value's characters that must be in pronounceable words for `is_wordy` to accept it."""
RANDOM_CHARS_MIN: Final = 16
PASSWORD_WORDS: Final = [
    *(label.replace(" ", "") for label in load_label_table().get_kind("password_by_word").list_labels()),
    *"passwords passphrases pass pw".split(),  # these name a password in a program, but not in a sentence
]
_LABEL_WORDS: Final = frozenset([*PASSWORD_WORDS, "api"])
_ESCAPE: Final = re.compile(r"\\+u([0-9a-fA-F]{4})")
r"""Matches a Unicode escape of JSON: `\u00e9`."""
NON_SECRET_WORDS: Final = frozenset(
    b"none null nil true false required optional changed expired hidden masked invalid missing unknown empty unset "
    b"reset disabled enabled string password passwd secret token bearer basic digest default active inactive revoked "
    b"rotated valid incorrect wrong forgotten protected encrypted sealed private public admin internal yes no and is "
    b"was has will must for the with not are passed hashed text passwort kennwort senha wachtwoord".split()
)


def is_reference(value: bytes) -> bool:
    """Whether a value stands for something else: a path, an address, a version, a hash, a template or a pattern."""
    if _REGULAR_EXPRESSION.search(value[:256].partition(b" ")[0]) or _LOOKUP_SOURCES.fullmatch(value):
        return True
    if _REFERENCE.fullmatch(value) is None and _DEPENDENCY.fullmatch(value) is None:
        return False
    # A key in base64 may start with a slash, and then it looks like a path.
    return not (value.startswith(b"/") and is_random(value))


def is_wordy(value: bytes) -> bool:
    """Check whether a value is mostly pronounceable words, as identifiers are: `getSessionsBranchEntries`."""
    value = ALGORITHM_NAME.sub(b"Name", value[:256])
    word_chars = 0
    for word in map(bytes.lower, _WORD.findall(value)):
        if word in _SHORT_WORDS or (len(word) > 2 and not _UNPRONOUNCEABLE.search(word)):
            word_chars += len(word)
    without_separators = value.translate(None, b"_-./:=&")
    return word_chars >= WORDY_SHARE_MIN * len(without_separators)


def is_random(value: bytes) -> bool:
    """Check whether a value looks randomly generated: a long run of mixed letters or digits that are not words."""
    if len(value) < RANDOM_CHARS_MIN or not _TOKEN.fullmatch(value) or _ALPHABET in value.lower():
        return False
    longest = max(re.split(rb"[_./=-]", value), key=len)
    return (
        len(longest) >= 10
        and _count_char_classes(longest) >= 2
        and not is_wordy(value)
        and compute_entropy_bits(value) >= 3.0
    )


def is_generated(value: bytes, *, is_expected: bool = False) -> bool:
    """Check whether a value looks like the work of a password generator that uses punctuation: `q7#<Vb"$x(2;`.

    Such a value often starts like a placeholder or a call, so this check overrules those that recognise code.
    ``is_expected`` says that the place is meant for a password. There the value may also lack punctuation, or be
    pronounceable, as some generated passwords are by chance.
    """
    length = len(value) - value.count(b"\\")  # escapes make a short piece of code look long
    if not GENERATED_CHARS_MIN <= length <= GENERATED_CHARS_MAX or not _GENERATED_CHARS.fullmatch(value):
        return False
    if len(set(value)) < GENERATED_DISTINCT_MIN or _DEPENDENCY.fullmatch(value):
        return False
    if _EXPRESSION.fullmatch(value) and _has_balanced_brackets(value):
        return False
    if _TELLING_WORD.search(value) or _CODE_FRAGMENT.search(value) or _REGULAR_EXPRESSION.search(value):
        return False
    if is_expected and _is_unlike_a_name(value):
        return True
    if _TOKEN.fullmatch(value) and not _IRREGULAR_TOKEN.match(value):
        return False
    if _count_char_classes(value) == 3 and not CONSONANT_CLUSTER.search(value):
        return True  # pronounceable, as `pwgen` makes it
    has_letters = value.lower() != value.upper()
    return has_letters and not is_wordy(_BETWEEN_WORDS.sub(b"_", value))


def _has_balanced_brackets(value: bytes) -> bool:
    opening_count = sum(map(value.count, b"([{<"))
    closing_count = sum(map(value.count, b")]}>"))
    return opening_count == closing_count


def _is_unlike_a_name(value: bytes) -> bool:
    """Check that a value is no name, setting, hash, constant or path."""
    if value == value.upper() or _HEX.fullmatch(value) or _LOWERCASE_NAME.fullmatch(value) or is_reference(value):
        return False
    return bool(_MIXED_CHARS.search(value)) or not is_wordy(value)


def random_key(text: bytes, start: int, end: int) -> Span | None:
    """Accept a random value that is not a UUID. For a name that often means a secret: `maps_key`."""
    value = text[start:end]
    return secret(text, start, end) if is_random(value) and not _UUID.search(value) else None


def own_token(text: bytes, start: int, end: int) -> Span | None:
    """Accept a token of Sluicegate 0.3.0, which has no prefix: random base64url with small letters and capitals."""
    value = text[start:end]
    is_mixed = value not in (value.lower(), value.upper())
    return (start, end) if is_mixed and not is_wordy(value) and compute_entropy_bits(value) >= 3.8 else None


def own_key(text: bytes, start: int, end: int) -> Span | None:
    """Accept 32 random bytes in base64 that stand alone, but not a digest or the last line of a longer text."""
    if _BASE64_LINE_ABOVE.search(text, max(0, start - 300), start) or is_public_value(text, start, end):
        return None
    return own_token(text, start, end)


def raw_key(text: bytes, start: int, end: int) -> Span | None:
    """Return the span of a printed binary key whose mark is at ``start``. The span may be a few characters too long."""
    match = _RAW_KEY.match(text, start)
    return start, max(end, match.end() if match else end)


def random_text(text: bytes, start: int, end: int) -> Span | None:
    """Accept a long random value under a name that seldom means a secret, such as `key`.

    The value must have small letters, capitals and digits, because hashes and most identifiers use only one case.
    """
    if _FILE_NAME.fullmatch(text, start, end):  # the key of an object in a store
        return None
    if end - start < 20 or _count_char_classes(text[start:end]) < 3:
        return None
    return random_key(text, start, end)


def password_not_words(text: bytes, start: int, end: int) -> Span | None:
    """Like `password`, but not plain words: `credentials: same-origin`."""
    value = text[start:end]
    if _WORDS.fullmatch(value) and not is_random(value):
        return None
    return password_not_command(text, start, end)


def password_not_command(text: bytes, start: int, end: int) -> Span | None:
    """Like `password`, for a name that may be a task's: `"test:password": "jest test/login"`."""
    return None if _COMMAND.match(text, start, end) else password(text, start, end)


def marked_secret(text: bytes, start: int, end: int) -> Span | None:
    """Accept anything but a placeholder. For a value that its document marks as secret."""
    value = text[start:end]
    if not value.strip(b"{}[]|>-, ") or value in (b"null", b"true", b"false"):
        return None
    # Only placeholders that start with a symbol, such as `${PW}`, are exempt. A marked `changeme` may be in real use.
    if _PLACEHOLDER.fullmatch(value) and not value[:1].isalnum():
        return None
    return start, end


def no_identifier(text: bytes, start: int, end: int) -> Span | None:
    """Accept a token with a very short prefix, unless it is an identifier or part of a long base64 text."""
    if _BASE64.fullmatch(text, max(0, start - 100), start) or _BASE64.match(text, end):
        return None
    value = text[start:end]
    may_be_identifier = value.translate(None, b"._").isalpha() or len(value) < 30
    is_call = text[end : end + 1] == b"("
    if is_call or (may_be_identifier and is_wordy(value[2:])):
        return None
    return no_word(text, start, end)


def key_material(text: bytes, start: int, end: int) -> Span | None:
    """Accept a private key from its header line on. The header alone does not count: key parsers contain it too."""
    return (start, end) if _KEY_BODY.match(text, start, start + 2048) else None


_KEY_BODY: Final = re.compile(
    rb"(?is).{0,60}?(?:PRIVATE KEY(?: BLOCK)?|File-2)-*+"
    rb"(?:\s*\Z|(?>\s|\\+[nr])++[a-z0-9+/=]{3,}+(?:\s*(?:\Z|-)|[\r\n]|\\+[nr]|\.\.)|"
    rb"(?:(?!-----END).){0,400}?(?-i:(?=[A-Za-z+/]{0,40}[0-9])[A-Za-z0-9+/]{32}|MII))"
)
"""Matches the header of a private key if key material, or the end of the text, follows the header."""


def jwt(text: bytes, start: int, end: int) -> Span | None:
    """Accept a JSON Web Token (RFC 7519): its first part is a JSON header with an algorithm or a type."""
    try:
        header = json.loads(decode_base64(text[start:end].partition(b".")[0]))
    except (ValueError, RecursionError):
        return None
    return (start, end) if isinstance(header, dict) and ("alg" in header or "typ" in header) else None


def decode_base64(run: bytes) -> bytes:
    """Decode base64 in either alphabet, with or without padding. Raises ValueError."""
    run = run.rstrip(b"=").translate(_TO_STANDARD_ALPHABET)
    return binascii.a2b_base64(run + b"=" * (-len(run) % 4))


_TO_STANDARD_ALPHABET: Final = bytes.maketrans(b"-_", b"+/")


def basic(text: bytes, start: int, end: int) -> Span | None:
    """Accept credentials of HTTP Basic (RFC 7617): base64 of `user:password`."""
    try:
        decoded = decode_base64(text[start:end])
    except ValueError:
        return None
    return (start, end) if b":" in decoded and decoded.isascii() and decoded.decode().isprintable() else None


def _unescape(value: bytes) -> str:
    """Return the first 200 bytes of a value as text, with the Unicode escapes of JSON decoded."""
    return _ESCAPE.sub(lambda escape: chr(int(escape[1], 16)), value[:200].decode("utf-8", "replace")).rstrip("\\")


def _is_label(value: bytes) -> bool:
    """Whether a value is the caption of a form's field, as in a file of translations: `Mot de passe`, `Clé API`."""
    text = _unescape(value)
    words = text.casefold().split()
    if not "".join(words).isalpha() or (len(words) == 1 and text.isascii()):
        return False
    # The list of words spells `mot de passe` without spaces, so also try each three consecutive words joined.
    joined_triples = map("".join, zip(words, words[1:], words[2:], strict=False))
    return not _LABEL_WORDS.isdisjoint([*words, *joined_triples])


def password(text: bytes, start: int, end: int) -> Span | None:
    """Accept a value in a connection string or under `password`, except a placeholder, common word or punctuation."""
    value = text[start:end]
    password_part = value.rpartition(b":")[2]
    if _PLACEHOLDER.fullmatch(value) and value.startswith((b"$", b"arn:", b"vault:", b"http")):
        return None
    if _EXAMPLE_LOGIN.match(value.partition(b"://")[2]) or _is_label(value):
        return None
    if not password_part or _PLACEHOLDER.fullmatch(password_part):
        return None
    if password_part.lower().strip(b".,;:!?\\") in NON_SECRET_WORDS:
        return None
    return (start, end) if any(map(str.isalnum, value.decode("utf-8", "replace"))) else None


def secret(text: bytes, start: int, end: int) -> Span | None:
    """Accept a value that looks random: not a word, number, date, UUID or short hex, and with enough entropy."""
    value = text[start:end]
    if len(value) < 8 or _UUID.fullmatch(value) or (_HEX.fullmatch(value) and len(value) < 32):
        return None
    if _LEDGER_ADDRESS.fullmatch(value) or _LONG_OPTION.fullmatch(value):
        return None
    if password(text, start, end) is None or not _may_be_random(value):
        return None
    return None if is_public_value(text, start, end) else (start, end)


def _may_be_random(value: bytes) -> bool:
    """Whether a value may be random: not a number, word or time, and with at least two kinds of characters."""
    if _NUMBER.fullmatch(value) or _TIME.fullmatch(value) or (b"\\u" in value and _unescape(value).isalpha()):
        return False
    if _WORDS.fullmatch(value):
        return value.isalpha() and is_random(value)
    character_kinds = _count_char_classes(value)
    if not value.isalnum():
        character_kinds += 1  # punctuation
    return character_kinds >= 2 and compute_entropy_bits(value) >= 2.75


def password_in_text(text: bytes, start: int, end: int) -> Span | None:
    """Like `secret`, for the text after `password:`. Short values and hex count too."""
    value = text[start:end]
    if len(value) < 7 or password(text, start, end) is None:
        return None
    return (start, end) if _may_be_random(value) else None


def secret_by_key(text: bytes, start: int, end: int) -> Span | None:
    """Like `secret`, for a key that always means a secret. UUIDs and short hex count too, single words do not."""
    value = text[start:end]
    if _UUID.fullmatch(value) or (_HEX.fullmatch(value) and len(value) >= 16 and _may_be_random(value)):
        return None if is_public_value(text, start, end) else (start, end)
    return (start, end) if _LEDGER_ADDRESS.fullmatch(value) else secret(text, start, end)


def mixed(text: bytes, start: int, end: int) -> Span | None:
    """Accept a token after its provider's prefix: random enough, and not a placeholder such as `xxxx`."""
    value = text[start:end]
    return (start, end) if compute_entropy_bits(value) >= 3.0 and not _PLACEHOLDER.fullmatch(value[8:]) else None


def discord(text: bytes, start: int, end: int) -> Span | None:
    """Accept a Discord token, which has three parts.

    The first and the last part must each have two of small letters, capitals and digits, and together all three.
    """
    first, _, last = text[start:end].split(b".")
    if _count_char_classes(first) < 2 or _count_char_classes(last) < 2:
        return None
    return (start, end) if _count_char_classes(first + last) == 3 else None


def _count_char_classes(value: bytes) -> int:
    """Count how many of these occur: small letters, capitals, digits."""
    return sum(bool(re.search(pattern, value)) for pattern in (rb"[a-z]", rb"[A-Z]", rb"[0-9]"))


def no_word(text: bytes, start: int, end: int) -> Span | None:
    """Accept a token unless it consists of capital letters only."""
    value = text[start:end]
    return None if value.isalpha() and value.isupper() else (start, end)


def no_placeholder(text: bytes, start: int, end: int) -> Span | None:
    """Accept a `user:password` that is not a placeholder such as `${USER}:${PASSWORD}` or `user:<password>`."""
    if _EXAMPLE_LOGIN.match(text, start):
        return None
    password_part = text[start:end].rpartition(b":")[2]
    if not password_part or _PLACEHOLDER.fullmatch(password_part) or text[start] in b"[(":
        return None
    return start, end


def password_of_user(text: bytes, start: int, end: int) -> Span | None:
    """Accept the password in `user:password@`, unless it is a placeholder as manuals write it."""
    value = text[start:end]
    if _LATER_LOGIN.search(value):
        return None  # the pattern's next match is the login
    is_placeholder = value.decode("utf-8", "replace").lower() in PASSWORD_WORDS or is_reference(value)
    return None if is_placeholder else password(text, start, end)


def has_digit_and_letter(text: bytes, start: int, end: int) -> Span | None:
    """Accept a token without a prefix, found by the word before it, if it has digits, letters and entropy."""
    value = text[start:end]
    if _UUID.fullmatch(value) or value.isdigit() or value.isalpha():
        return None
    return (start, end) if compute_entropy_bits(value) >= 3.0 else None


def compute_entropy_bits(value: bytes) -> float:
    """Return the Shannon entropy in bits per byte."""
    size = len(value)
    if size == 0:
        return 0.0
    return -sum(count / size * math.log2(count / size) for count in Counter(value).values())
