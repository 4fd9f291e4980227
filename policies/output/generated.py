"""Find generated passwords, such as `q7#<Vb"$x(2;`, where a format has its password. Pure.

The other detectors end a value at a quote, a bracket or a `;`, and take `$x(` for code. A generated password can
contain all of these. So this module reads a value up to the next space, cuts off what clearly belongs to the format,
and accepts the rest only if `is_generated` does. It reads at most `READ_BYTES` at each place, so the work is linear.

`unnamed_passwords` finds generated passwords in formats that are not listed here. It needs more evidence from the
value itself, so it misses one to three in a hundred, which is why the common formats are listed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import re2

from sluicegate.policies.output.literals import CONTEXT_BYTES, is_appended_variable, is_source_code
from sluicegate.policies.output.naming import choose_assignment_validator
from sluicegate.policies.output.secret_validators import (
    GENERATED_CHARS_MAX,
    GENERATED_CHARS_MIN,
    Span,
    is_generated,
    is_wordy,
    random_key,
    random_text,
)

READ_BYTES: Final = GENERATED_CHARS_MAX + 64
"""Escapes make a password longer than it is."""
NAME_BYTES: Final = 64
MENTION_BYTES: Final = 80
"""How far after the word "password" a value in the same line may start."""
UNCUT_BYTES: Final = 8
"""What looks like the next field within the first bytes of a value is a part of the password."""

_RUN: Final = re.compile(rb"[!-~]*")
_OPENING: Final = re.compile(rb"(?:[bur@NE](?=\\?[\"']))?(\\?\"|['`])")
_AFTER_STRING: Final = (
    rb"(?>(?:[,;)\]}]|/?>|\\?\"(?=[,\]}])){0,8})"
    rb"(?:\Z|(?<=[,;>])[{\[<]?\\?[\"'/]?[A-Za-z_][a-z_]{2}|(?<=\))\.[a-z_]{3}\w*\()"
)
_CLOSING: Final = {quote: re.compile(re.escape(quote) + _AFTER_STRING) for quote in (b'"', b'\\"', b"'", b"`")}
"""The first quote after which the format goes on ends the value. This works however a format escapes its quotes."""
_NEXT_FIELD: Final = re.compile(
    rb"(?:[;,&]|&amp;)(?>[A-Z]?[a-z]{3,}(?:[_A-Z][a-z]+)*|[A-Z]{3,}(?:_[A-Z]+)*)=|;(?:[A-Z][a-z]{2,})\Z|"
    rb"</[A-Za-z][\w:.-]{2,}+>|\\?\"[\]}]*+,[{\[]?\\?\"[A-Za-z_][\w-]{2}|\\?\"[\]}]++,?\Z"
)
"""The next parameter of a connection string, a closing tag, or what follows a string in JSON."""
_QUERY_VALUE: Final = re.compile(rb"[\w.~%+/=-]{8,}+(?=&(?:amp;)?[\w.\[\]-]+=)")
"""A value that is properly encoded for a URL. It ends at the next parameter, however short that one's name is."""
_EXPRESSION_START: Final = re.compile(rb"[-&*!(\[{]{0,2}[\w$]+(?:[.(\[<,)}]|::|->|\?\.)|[bfr]{1,2}[\"']")
_VARIABLE_IN_STRING: Final = re.compile(rb"[\"'][A-Z][A-Z0-9_]*=\Z")
"""The start of `"NAME=value"`, as `docker inspect` lists the environment. The value is text even inside a program."""
_ESCAPED_BREAK: Final = re.compile(rb"(?<!\\)(?>(?:\\\\)*)(\\[nr])")
_HOST: Final = re.compile(rb"@(?:[\w$\[{%<]|/\w)")
_PORT: Final = re.compile(rb"[0-9]{2,5}[/?#]")
_NEXT_ADDRESS: Final = re.compile(rb"[a-z]{2}://|\\?\", ?\\?\"")
_NAME_REVERSED: Final = re.compile(rb"[\w.-]+")
_NEXT_ARGUMENT: Final = re.compile(rb"\\?[\"'],")
_JOINED_ENDINGS: Final = ("password", "passwd", "pass", "secret")
"""A name may have no separator before these words: `PGPASSWORD`."""

_NAMED: Final = re2.compile(
    rb"(?i)(?:pass(?:word|wd|phrase)?|pwd?|secret|token|(?:api|access|master|encryption|signing)[_.-]?key|secretkey)"
    rb"(?:[_.-][\w.-]{1,24}|[0-9])?()"
    rb"(?:(?:\\?[\"'])?\]?(?:[ \t]*(?:=>|:=|[:=])[ \t]*| is:? )|>|\x01|\\?[\"'](?:, ?| value=)| \\?[\"'])"
)
"""A secret's name and what assigns a value to it. The empty group marks the end of the name."""
_MENTION: Final = re2.compile(rb"(?i)(?:pass(?:word|wd|phrase|wort)|kennwort)s?")
_OWN_VALUE: Final = re.compile(rb"\w*+(?:\\?[\"']| ?=|: \\?[\"']|[(.]\w)")
"""What follows the word in a setting or in code. The rest of such a line is about something else."""
_LINE_END: Final = re.compile(rb"[\n\x00]|\\n")
_SPACES: Final = re.compile(rb"(?:[ \t\x01]|\\t)+")
_ANNOUNCEMENT: Final = re.compile(rb"(?:\A[*_`|]*|[:=][*_]*| is| to| now)\Z")
"""The end of the text between the word and a value, if that text says that the password comes next."""
_OTHER_LABEL: Final = re.compile(rb"(?i)(?:id|\b(?:by|at|in|commit|version|request|trace|file|host|algorithm))\W*\Z")
_OTHER_VALUE: Final = re.compile(
    rb"[0-9]{2}:[0-9]{2}:[0-9]{2}|[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9a-f]{8}-[0-9a-f]{4}-|"  # a time, a UUID
    rb"\A\W?(?:[0-9a-f]{0,4}[:.]){3}|\A[(<]?[\w.+-]+@[\w.-]+\.[a-z]{2,6}\W{0,2}\Z|"  # an IP or email address
    rb"[a-z]{2}://|\A\W?(?:/[a-z_.-]{3,}){2}|\A(?i:sha|md)[0-9]+[:-]|"  # a URL, a path, a hash
    rb"</\w+>|\[-\w\||\A\[\w*\][a-z]{3}|\\n\\n|\A\(?[a-z_]{2,}[0-9]?=\w?\(?\\?[\"']"  # markup and code
)
"""What else has mixed characters in a line about a password."""
_FIELD: Final = re.compile(rb"([A-Za-z_.-]{2,})=[\w./:-]*\W?")
_IN_LINE: Final = rb"\b[^\n\x00\x01]*? "
_BEFORE_VALUE: Final = tuple(
    re2.compile(b"(?i)" + pattern)  # one by one: together, each match could read to the end of a long line again
    for pattern in (
        rb"\s--?[a-z-]*(?:password|passwd|passphrase|pass|secret|token) ",
        rb"\b(?:mysql|mysqldump|mysqladmin|mariadb)%b(?-i:-p)" % _IN_LINE,
        rb"\b(?:sshpass|mongo(?:sh|dump|restore)?|(?:docker|podman|registry|az|oc) login)%b(?-i:-p) ?" % _IN_LINE,
        rb"\b(?:sqlcmd|bcp|mosquitto_[ps]ub)%b(?-i:-P) ?" % _IN_LINE,
        rb"\bredis-cli%b-a " % _IN_LINE,
        rb"\bldap[a-z]+%b(?-i:-w) " % _IN_LINE,
        rb"\bcurl%b(?:-u|--user|--proxy-user)[ =]?[\"']?[\w.@-]+:" % _IN_LINE,
        rb"\bhtpasswd -[a-z]*b[a-z]* \S+ \S+ |\bConvertTo-SecureString (?:-String )?",
        rb"\bidentified (?:with \w+ )?by |\b(?:requirepass|masterauth) ",
        rb"(?-i:\bENV [A-Z0-9_]*(?:PASSWORD|PASS|SECRET|TOKEN|KEY)) ",
        rb"\blogin \S+\s+(?:[\w./:-]*[0-9][\t:]|\+)?\s*password[ \t]+",
        rb"[\w*]:[56]432:[\w*.-]+:[\w*.@-]+:",
        rb"(?:auth ?= ?|basicauth|\.login)\([^(),\x00\n]+, *",
        rb"(?:\.login|getconnection|create_(?:super)?user)\((?:[^(),\x00\n]+, *){2}",
        rb"(?:new pdo|mysqli(?:_connect)?|dbi->connect)\((?:[^(),\x00\n]+, *){2}",
        rb"\brabbitmqctl (?:add_user|change_password) \S+ |\bnet use%b/user:\S+ " % _IN_LINE,
        rb"\bsmbclient%b-U ?[\w.@/-]+%%" % _IN_LINE,
        rb"password>\s*<value>|assword:? ?\"\s+send (?:-- )?",
        rb"(?:\b(?:set|with)\w{0,24}|\.)password\(",
        rb"credentials?\([^(),\x00\n]+, *|plainauth\((?:[^(),\x00\n]+, *){2}",
        rb"\bconnection\(\w+, *[\"'](?:cn|uid)=[^\"'\x00\n]+[\"'], *",
        rb"passw(?:or)?d\]?[\"']\)(?:\s*\.should\([^()\x00\n]*\))?\s*\.(?:type|fill|send_?keys)\(",
        rb"\bstats auth [\w.@-]+:",
        rb"\b(?:creds|credentials|login)\b[^\n\x00\x01]{0,60}?(?: are| is|:) [\w.@-]+ / ",
        rb"(?m:^)\"[\w.@-]+\" ",  # PgBouncer's list of users
        rb"(?m:^)[\w.@\"-]+[ \t]+(?:l2tpd|pptpd)[ \t]+",  # `chap-secrets`
    )
)
"""What comes before the password in command lines, SQL, `.netrc`, `.pgpass` and calls that log in."""
_BEFORE_ANY_VALUE: Final = re2.compile(b"|".join(pattern.pattern for pattern in _BEFORE_VALUE))
_LOGIN_BEFORE_HOST: Final = re2.compile(
    rb"(?i)://[\w.%@+~$-]*:|(?:jdbc:oracle:\w+:|\b(?:sqlplus|sqlldr|expdp|impdp) (?:-\w+ )*[\"']?)\w+/"
)
_PIPED_TO_LOGIN: Final = re2.compile(rb"\becho (?:-n )?()[!-~]+ \| (?:[\w .@:/=-]*--password-stdin|sudo -S )")
"""The empty group marks where the password starts."""
_GO_HOST: Final = re2.compile(rb"@(?:tcp[46]?|unix)\(")
_GO_USER: Final = re.compile(rb"(?:\A|[\"'=:])[A-Za-z_][\w-]*+:")


def find_generated(data: bytes) -> Iterator[Span]:
    """Yield the span of each generated password. The spans may overlap."""
    for pattern in _BEFORE_VALUE if _BEFORE_ANY_VALUE.search(data) else ():
        starts = (match.end() for match in pattern.finditer(data))
        yield from filter(None, (read_generated(data, start, is_expected=True) for start in starts))
    yield from filter(None, (_read_before_host(data, match.end()) for match in _LOGIN_BEFORE_HOST.finditer(data)))
    piped = (match.end(1) for match in _PIPED_TO_LOGIN.finditer(data))
    yield from filter(None, (read_generated(data, start, is_expected=True) for start in piped))
    yield from filter(None, (_read_go_login(data, match.start()) for match in _GO_HOST.finditer(data)))
    for match in _NAMED.finditer(data):
        span = read_generated(data, match.start() + len(match[0].rstrip(b"\\\"'")))
        is_qualified_name = data.startswith(b"::", match.end(1))
        if span is not None and not is_qualified_name and _is_name_of_secret(data, match.end(1)):
            yield span
    yield from _find_after_mentions(data)


def _find_after_mentions(data: bytes) -> Iterator[Span]:
    """Find a password that follows the word "password" in a sentence or a table: `The password for root is: ...`."""
    read_to = 0
    for mention in _MENTION.finditer(data):
        if _OWN_VALUE.match(data, mention.end(), mention.end() + NAME_BYTES):
            continue
        start, stop = max(read_to, mention.end()), mention.end() + MENTION_BYTES
        read_to = line_end.start() if (line_end := _LINE_END.search(data, start, stop)) else stop
        for spaces in _SPACES.finditer(data, start, read_to):
            if span := _read_after_mention(data, data[mention.end() : spaces.start()], spaces.end()):
                yield span


def _read_after_mention(data: bytes, between: bytes, start: int) -> Span | None:
    """Read one word of a line about a password. ``between`` is the text from the mention up to this word."""
    span = read_generated(data, start, is_expected=bool(_ANNOUNCEMENT.search(between)))
    if span is None or _OTHER_LABEL.search(between) or _OTHER_VALUE.search(value := data[slice(*span)]):
        return None
    if (field := _FIELD.fullmatch(value)) and (is_wordy(field[1]) or _OTHER_LABEL.search(field[1])):
        return None
    return span if is_generated(value) or not is_in_program(data, *span) else None


def _is_name_of_secret(data: bytes, end: int) -> bool:
    match = _NAME_REVERSED.match(data[max(0, end - NAME_BYTES) : end][::-1])
    name = match[0][::-1].decode() if match else ""
    if _NEXT_ARGUMENT.match(data, end) and not data.endswith((b'"', b"'"), 0, end - len(name)):
        return False  # the name is only the end of the argument before
    is_secret = choose_assignment_validator(name) not in (None, random_key, random_text)
    return is_secret or name.lower().endswith(_JOINED_ENDINGS)


def _read_run(data: bytes, start: int) -> bytes:
    """Return the text up to the next space or line break. In JSON inside a text, the line break is escaped."""
    run = match[0] if (match := _RUN.match(data, start, start + READ_BYTES)) else b""
    line_break = _ESCAPED_BREAK.search(run)
    return run[: line_break.start(1)] if line_break and is_in_escaped_text(data, start) else run


def is_in_escaped_text(data: bytes, position: int) -> bool:
    """Check whether the line up to this position looks like a string of JSON, in which line breaks are escaped."""
    before = data[max(0, position - READ_BYTES) : position].rpartition(b"\x00")[2].rpartition(b"\n")[2]
    return b"\\n" in before or b'": "' in before[:-1] or b'":"' in before[:-1]


def read_generated(data: bytes, start: int, *, is_expected: bool = False) -> Span | None:
    """Return the span of the value that starts here, without its quotes, if `is_generated` accepts the value."""
    run = _read_run(data, start)
    if len(run) < GENERATED_CHARS_MIN:  # this only saves time, since source code is full of `token=None`
        return None
    if (opening := _OPENING.match(run)) and is_appended_variable(data, start + opening.end()):
        return None
    if opening and (end := _find_closing_quote(run, opening)) is not None:
        first = opening.end()
    elif in_query := _QUERY_VALUE.match(run):
        first, end = 0, in_query.end()
    else:
        following = _NEXT_FIELD.search(run, UNCUT_BYTES)
        first, end = 0, following.start() if following else len(run)
        if not following and run[-1:] in (b'"', b"'", b",", b";", b"&"):
            end -= 1
        if _EXPRESSION_START.match(run) and is_in_program(data, start, start + len(run)):
            return None
    return (start + first, start + end) if is_generated(run[first:end], is_expected=is_expected) else None


def is_in_program(data: bytes, start: int, end: int) -> bool:
    """Check whether the text around a value is source code. The value is left out, since it may look like code."""
    before = data[max(0, start - CONTEXT_BYTES) : start]
    if _VARIABLE_IN_STRING.search(before, max(0, len(before) - NAME_BYTES)):
        return False
    return is_source_code(before + b"_" + data[end : end + CONTEXT_BYTES], len(before))


def _find_closing_quote(run: bytes, opening: re.Match[bytes]) -> int | None:
    pattern = _CLOSING[opening[1]]
    closing = pattern.match(run, opening.end()) or pattern.search(run, opening.end() + UNCUT_BYTES)
    closing = closing or pattern.search(run, opening.end())
    return closing.start() if closing else None


def _read_before_host(data: bytes, start: int) -> Span | None:
    """Read the password in `scheme://user:password@host`. It ends at the last `@`, because it may contain others."""
    run = _read_run(data, start)
    if b"@" not in run or _PORT.match(run):
        return None
    following = _NEXT_ADDRESS.search(run, UNCUT_BYTES)
    ends = [host.start() for host in _HOST.finditer(run, 0, following.start() if following else len(run))]
    for end in ends[:-3:-1]:
        is_login = b"/" not in run[:end] and not run.startswith(b"@sha256:", end)  # not a repository or an image
        if is_generated(run[:end], is_expected=is_login):
            return start, start + end
    return None


def _read_go_login(data: bytes, end: int) -> Span | None:
    """Read the password in `user:password@tcp(`, backwards from the host."""
    run = match[0][::-1] if (match := _RUN.match(data[max(0, end - READ_BYTES) : end][::-1])) else b""
    user = _GO_USER.search(run)
    return (end - len(run) + user.end(), end) if user and is_generated(run[user.end() :]) else None
