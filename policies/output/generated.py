"""Find generated passwords at the places where common formats and commands expect a password. Pure.

    >>> command = b"mysql -u shop -pq7#<Vb$x(2;k orders"
    >>> [command[start:end] for start, end in find_generated(command)]
    [b'q7#<Vb$x(2;k']

The other detectors end a value at a quote, a bracket or a `;`, and take `$x(` for code. A generated password can
contain all of these, so they would leak all or part of it. This module reads a value up to the next space, cuts off
what clearly belongs to the format, and accepts the rest only if `is_generated` does. It reads at most `READ_BYTES` at
each place, so the work is linear in the length of the text.

`unnamed_passwords` finds generated passwords in formats that are not listed here. It needs more evidence from the
value itself, so it misses one to three in a hundred, which is why the common formats are listed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain
from typing import Final

import re2

from sluicegate.policies.output.literals import CONTEXT_BYTES, is_appended_variable, is_source_code
from sluicegate.policies.output.naming import choose_assignment_validator
from sluicegate.policies.output.public_values import NAMED_DIGEST, is_public_value
from sluicegate.policies.output.secret_validators import (
    GENERATED_CHARS_MAX,
    GENERATED_CHARS_MIN,
    Span,
    is_generated,
    is_random,
    is_wordy,
    random_key,
    random_text,
)

READ_BYTES: Final = GENERATED_CHARS_MAX + 64
"""How many bytes are read for one value. The extra bytes leave room for escapes and for the end of the format."""
NAME_BYTES: Final = 64
MENTION_BYTES: Final = 80
"""How far after the word "password" a value in the same line may start."""
UNCUT_BYTES: Final = 8
"""A value is not cut within this many bytes of its start, even at text that looks like the next field."""
WORDPRESS_SALT_CHARS: Final = 64
WORDPRESS_SPACES_MAX: Final = 6

_RUN: Final = re.compile(rb"[!-~]*")
"""Matches printable ASCII up to the next space: `q7#<Vb$x(2;k`."""
_OPENING: Final = re.compile(rb"(?:[bur@NE](?=\\?[\"']))?(\\?\"|['`])")
r"""Matches an opening quote (group 1) with an optional string prefix: `'`, `b"`, `\"`."""
_AFTER_STRING: Final = (
    rb"(?>(?:[,;)\]}]|/?>|\\?\"(?=[,\]}])){0,8})"
    rb"(?:\Z|(?<=[,;>])[{\[<]?\\?[\"'/]?[A-Za-z_][a-z_]{2}|(?<=\))\.[a-z_]{3}\w*\()"
)
"""Matches what may follow a closing quote: punctuation (`);`), the next field (`,"user`) or a call (`).strip(`."""
_CLOSING: Final = {quote: re.compile(re.escape(quote) + _AFTER_STRING) for quote in (b'"', b'\\"', b"'", b"`")}
"""For each opening quote, a pattern for its closing quote.

The value ends at the first quote after which the format continues. This works regardless of how the format escapes
quotes inside a value.
"""
_NEXT_FIELD: Final = re.compile(
    rb"(?:[;,&]|&amp;)(?>[A-Z]?[a-z]{3,}(?:[_A-Z][a-z]+)*|[A-Z]{3,}(?:_[A-Z]+)*)=|;(?:[A-Z][a-z]{2,})\Z|"
    rb"(?:;[HST]:[\w-]+){1,3};;|"  # the other fields of a QR code for Wi-Fi
    rb"</[A-Za-z][\w:.-]{2,}+>|\\?\"[\]}]*+,[{\[]?\\?\"[A-Za-z_][\w-]{2}|\\?\"[\]}]++,?\Z"
)
"""Matches the start of whatever follows an unquoted value: `;Database=`, `</password>`, `","user`."""
_NEXT_ROW: Final = re.compile(rb"\\?\"(?:[\]}]{2}|[\]}],[\[{]*+\\?\")")
"""Matches the end of a row in compact JSON, which hardly any password contains by chance: `"],["`, `"]}`."""
_QUERY_VALUE: Final = re.compile(rb"[\w.~%+/=-]{8,}+(?=&(?:amp;)?[\w.\[\]-]+=)")
"""Matches a properly encoded value in a URL, up to the next parameter, however short that parameter's name is.

In `q7%23Vb9x2k&v=2`, the match ends before the ampersand.
"""
_EXPRESSION_START: Final = re.compile(rb"[-&*!(\[{]{0,2}[\w$]+(?:[.(\[<,)}]|::|->|\?\.)|[bfr]{1,2}[\"']")
"""Matches the start of an expression in a program: `cfg.`, `load(`, `f"`."""
_VARIABLE_IN_STRING: Final = re.compile(rb"[\"'][A-Z][A-Z0-9_]*=\Z")
"""Matches the start of an environment variable as `docker inspect` lists it: `"DB_PASS=`.

The value that follows is plain text, even inside a program.
"""
_ESCAPED_BREAK: Final = re.compile(rb"(?<!\\)(?>(?:\\\\)*)(\\[nr])")
r"""Matches an escaped line break, `\n` (group 1), unless its backslash is itself escaped."""
_HOST: Final = re.compile(rb"@(?:[\w$\[{%<]|/\w)")
"""Matches the start of the host after a login: `@db`, `@[`, `@$`."""
_PORT: Final = re.compile(rb"[0-9]{2,5}[/?#]")
"""Matches a port, which shows that the colon before it did not start a password: `8080/`."""
_NEXT_ADDRESS: Final = re.compile(rb"[a-z]{2}://|\\?\", ?\\?\"")
"""Matches a sign that another URL or another JSON string has begun: `ps://`, `", "`."""
_NAME_REVERSED: Final = re.compile(rb"[\w.-]+")
"""Matches a name such as `db.password` in reversed text, which finds the name that ends at a given position."""
_NEXT_ARGUMENT: Final = re.compile(rb"\\?[\"'],")
"""Matches the end of a quoted argument that another argument follows: `",`."""
_JOINED_ENDINGS: Final = ("password", "passwd", "pass", "secret")
"""A name may have no separator before these words: `PGPASSWORD`."""

_NAMED: Final = re2.compile(
    rb"(?i)(?:pass(?:word|wd|phrase)?|pwd?|secret|token|(?:api|access|master|encryption|signing)[_.-]?key|secretkey)"
    rb"(?:[_.-][\w.-]{1,24}|[0-9])?()"
    rb"(?:(?:\\?[\"'])?\]?(?:[ \t]*(?:=>|:=|[:=])[ \t]*| is:? )|>|\x01|\\?[\"'](?:, ?| value=)| \\?[\"'])"
)
"""Matches the end of a secret's name and the operator after it: `password = `, `token":`, `secret is `.

The empty group marks the end of the name.
"""
_MENTION: Final = re2.compile(rb"(?i)(?:pass(?:word|wd|phrase|wort)|kennwort)s?")
"""Matches a word for a password in English or German: `password`, `Kennwort`."""
_OWN_VALUE: Final = re.compile(rb"\w*+(?:\\?[\"']| ?=|: \\?[\"']|[(.]\w)")
"""Matches what follows that word in a setting or in code: `_file=`, `.strip`.

The rest of such a line is about something else.
"""
_LINE_END: Final = re.compile(rb"[\n\x00]|\\n")
r"""Matches the end of a line or of an entry, or an escaped line break: `\n`."""
_SPACES: Final = re.compile(rb"(?:[ \t\x01]|\\t)+")
r"""Matches the gap between two words, which may include a key separator or an escaped tab: `\t`."""
_ANNOUNCEMENT: Final = re.compile(rb"(?:\A[*_`|]*|[:=][*_]*| is| to| now)\Z")
"""Matches the end of the text between the word and a value, if it says that the password comes next: ` is`, `:`."""
_OTHER_LABEL: Final = re.compile(rb"(?i)(?:id|\b(?:by|at|in|commit|version|request|trace|file|host|algorithm))\W*\Z")
"""Matches the end of that text if it announces something else: `request id:`, `changed by`."""
_OTHER_VALUE: Final = re.compile(
    rb"[0-9]{2}:[0-9]{2}:[0-9]{2}|[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9a-f]{8}-[0-9a-f]{4}-|"  # a time, a UUID
    rb"\A\W?(?:[0-9a-f]{0,4}[:.]){3}|\A[(<]?[\w.+-]+@[\w.-]+\.[a-z]{2,6}\W{0,2}\Z|"  # an IP or email address
    rb"[a-z]{2}://|\A\W?(?:/[a-z_.-]{3,}){2}|"  # a URL, a path
    rb"</\w+>|\[-\w\||\A\[\w*\][a-z]{3}|\\n\\n|\A\(?[a-z_]{2,}[0-9]?=\w?\(?\\?[\"']"  # markup and code
)
"""Matches other values that mix kinds of characters in a line about a password: `12:30:45`, `ann@shop.de`."""
_REDIRECTION: Final = re.compile(rb">>?[a-z_/-]+\.[a-z]{3}\Z")
"""Matches a redirection of the shell, which can stand in a password's place: `>output.txt`."""
_FIELD: Final = re.compile(rb"([A-Za-z_.-]{2,})=[\w./:-]*\W?")
"""Matches a field of a log line: `status=ok`. Group 1 is its name."""
_IN_LINE: Final = rb"\b[^\n\x00\x01]*? [\"']?"
"""Matches the arguments between a program's name and one of its options, which may be in quotes, within one line."""
_IN_COMMAND: Final = rb"(?:[^\n\x00\x01]|\\\r?\n)*?"
"""Matches the arguments between two options of a command, whose lines may end in a backslash."""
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
        rb"credentials?\(\\?[\"'][^(),\x00\n]+, *|plainauth\((?:[^(),\x00\n]+, *){2}",
        rb"\bconnection\(\w+, *[\"'](?:cn|uid)=[^\"'\x00\n]+[\"'], *",
        rb"passw(?:or)?d\]?[\"']\)(?:\s*\.should\([^()\x00\n]*\))?\s*\.(?:type|fill|send_?keys)\(",
        rb"\bstats auth [\w.@-]+:",
        rb"\b(?:creds|credentials|login)\b[^\n\x00\x01]{0,60}?(?: are| is|:) [\w.@-]+ / ",
        rb"\b(?:7z[arz]?|(?:un)?rar)%b(?-i:-p)|\b(?:un)?zip%b(?-i:-P) " % (_IN_LINE, _IN_LINE),
        rb"freerdp[0-9]?%b/p:|\bschtasks%b/rp " % (_IN_LINE, _IN_LINE),
        rb"\bssh-keygen%b(?-i:-[NP]) |\bsnmp[a-z]+%b(?-i:-[AX]) " % (_IN_LINE, _IN_LINE),
        rb"\bnet user (?:[\w.@-]+|\"[\w .@-]+\") |\b(?:set)?user [\w.@-]+ on >",  # Windows, and Redis's access lists
        rb"\bwifi:(?:[tsh]:[^;\n\x00]*;)*p:",  # the text of a QR code
        rb"\b(?:secret|password) 0 |\bchpasswd:\s[^|\x00]{0,60}\|\s+[\w.-]+:",  # Cisco, and cloud-init
        rb"(?:\bsecurestring|\bsecret set)\b%b --(?:value|body)[ =]" % _IN_COMMAND,  # AWS, Azure and GitHub
        rb"\bmc (?:alias set|config host add) \S+ http\S+ \S+ |\bopenssl (?:enc|aes)%b(?-i:-k) " % _IN_LINE,
        rb"(?:\bcat [\w./~-]*(?:auth|creds|credentials)\.txt|<auth-user-pass>)\r?\n[\w.@-]+\r?\n",  # OpenVPN
        rb"(?:(?m:^)|[\x00\x01]|\": ?\")\"[\w.@-]+\" ",  # PgBouncer's list of users
        rb"(?m:^)[\w.@\"-]+[ \t]+(?:l2tpd|pptpd)[ \t]+",  # `chap-secrets`
    )
)
"""Patterns for the text before a password in commands, SQL, login files and calls that log in.

Examples are `mysql -u shop -p`, `IDENTIFIED BY ` and `smtp.login(user, `.
"""
_BEFORE_ANY_VALUE: Final = re2.compile(b"|".join(pattern.pattern for pattern in _BEFORE_VALUE))
_LOGIN_BEFORE_HOST: Final = re2.compile(
    rb"(?i)://[\w.%@+~$-]*:|(?:jdbc:oracle:\w+:|\b(?:sqlplus|sqlldr|expdp|impdp) (?:-\w+ )*[\"']?)\w+/|"
    rb"\b(?:oauth2|x-access-token|gitlab-ci-token):"
)
"""Matches a user name that a password and a host follow: `://shop:`, `sqlplus scott/`."""
_LOGIN_OF_PROXY: Final = re2.compile(rb"(?:(?i:proxy)[\"']?(?: ?= ?|: |\x01)| -x | --proxy )[\"']?[\w.%@+-]+:")
"""The same for a proxy without a scheme: `HTTPS_PROXY=ann:`, ` -x ann:`."""
_LISTED_LOGIN: Final = re2.compile(rb"(?:(?m:^)|[\x00\x01\t\"']|[0-9]:)([\w.+-]+)@[\w.-]+\.[a-z]{2,}:")
"""Matches a line of a list of logins up to its password: `ann@example.com:`. Group 1 is the user."""
_REMOTE_PATH: Final = re.compile(rb"(?:~?/[a-z]{3,}|[\w./-]+\.[a-z]{2,4})(?:/|\Z)")
"""Matches what scp and git put after a user and a host: `/var/www`, `acme/Shop2Go.git`, `dumpV2.sql`."""
_PIPED_TO_LOGIN: Final = re2.compile(rb"\becho (?:-n )?()[!-~]+ \| (?:[\w .@:/=-]*--password-stdin|sudo -S )")
"""Matches a password that is piped into a command: `echo hunter2 | docker login --password-stdin`.

The empty group marks where the password starts.
"""
_PIPED_TO_CHPASSWD: Final = re2.compile(rb"\becho [\"']?[\w.-]+:()[!-~]+ \| (?:sudo )?chpasswd")
"""The same for a user and a password: `echo root:hunter2 | chpasswd`."""
_VALUE_BEFORE_TYPE: Final = re2.compile(rb" --value[ =]()%b --type[ =][\"']?SecureString" % _IN_COMMAND)
"""The same for a value that a later option declares secret: ` --value hunter2 --type SecureString`."""
_WORDPRESS_SALT: Final = re2.compile(
    rb"(?:AUTH|LOGGED_IN|NONCE)_(?:KEY|SALT)(?:[\"'], *|=)(?:'((?:[^'\\\n\x00]|\\.|'')+)'|\"([^\"\n\x00]+)\")"
)
"""Matches a key or a salt of WordPress, which may contain spaces: `NONCE_SALT', 'q7# <Vb$x'`. A group holds it."""
_ANNOUNCED_ABOVE: Final = re2.compile(rb"(?:Password|following password) (?:for|to) [^\n\x00]{1,120}:\s*\n\s*")
"""Matches a sentence that announces a password in a later line, as Elasticsearch and Jenkins print it."""
_EXPORT_HEADER: Final = b"url,username,password"
_BEFORE_EXPORTED_VALUE: Final = re2.compile(rb"https?://[^\s,]+,[\w.@+-]*,")
"""Matches the address and the user in a row of the passwords that a browser has exported as CSV."""
_GO_HOST: Final = re2.compile(rb"@(?:(?:tcp[46]?|unix)\(|[\w.-]+\.snowflakecomputing\.|[\w./-]+\?warehouse=)")
"""Matches the host in a connection string of Go's drivers for MySQL and Snowflake: `@tcp(`."""
_GO_USER: Final = re.compile(rb"(?:\A|[\"'=:])[A-Za-z_][\w-]*+:")
"""Matches the user name in such a connection string: `"shop:`."""


def find_generated(data: bytes) -> Iterator[Span]:
    """Yield the span of each generated password. The spans may overlap."""
    if _BEFORE_ANY_VALUE.search(data):  # one search rules out all the patterns for most texts
        for pattern in _BEFORE_VALUE:
            for match in pattern.finditer(data):
                if span := read_generated(data, match.end(), is_expected=True):
                    yield span
    for match in chain(_LOGIN_BEFORE_HOST.finditer(data), _LOGIN_OF_PROXY.finditer(data)):
        if span := _read_before_host(data, match.end()):
            yield span
    for match in chain(*(form.finditer(data) for form in (_PIPED_TO_LOGIN, _PIPED_TO_CHPASSWD, _VALUE_BEFORE_TYPE))):
        if span := read_generated(data, match.end(1), is_expected=True):
            yield span
    yield from _find_listed_logins(data)
    yield from _find_wordpress_salts(data)
    yield from _find_below_headings(data)
    for match in _GO_HOST.finditer(data):
        if span := _read_go_login(data, match.start()):
            yield span
    for match in _NAMED.finditer(data):
        value_start = match.start() + len(match[0].rstrip(b"\\\"'"))  # `read_generated` needs the opening quote
        span = read_generated(data, value_start)
        is_qualified_name = data.startswith(b"::", match.end(1))
        if span is not None and not is_qualified_name and _is_name_of_secret(data, match.end(1)):
            yield span
    yield from _find_after_mentions(data)


def _find_listed_logins(data: bytes) -> Iterator[Span]:
    """Find the passwords in lines of the form `address:password`, in which scripts and leaks list accounts."""
    for match in _LISTED_LOGIN.finditer(data):
        span = read_generated(data, match.end(), is_expected=True)
        if span is None or match[1] == b"git":
            continue
        value = data[span[0] : span[1]]
        if not _REMOTE_PATH.match(value) and not _OTHER_VALUE.search(value):
            yield span


def _find_wordpress_salts(data: bytes) -> Iterator[Span]:
    """Find the keys and salts of WordPress. A short value with spaces, or one with many, is a sentence or a command."""
    for match in _WORDPRESS_SALT.finditer(data):
        start, end = max(match.span(1), match.span(2))  # The group that did not match has the span (-1, -1).
        value = data[start:end]
        may_have_spaces = len(value) >= WORDPRESS_SALT_CHARS and value.count(b" ") <= WORDPRESS_SPACES_MAX
        if is_generated(value.replace(b" ", b"") if may_have_spaces else value, is_expected=True):
            yield start, end


def _find_below_headings(data: bytes) -> Iterator[Span]:
    """Find the passwords that an earlier line announces: a sentence, or the header of a browser's export."""
    for match in _ANNOUNCED_ABOVE.finditer(data):
        # The sentence says that no code follows, although it may look like a line of Python that ends in a colon.
        value = _read_run(data, match.end())
        if is_generated(value, is_expected=True):
            yield match.end(), match.end() + len(value)
    if _EXPORT_HEADER in data:
        for match in _BEFORE_EXPORTED_VALUE.finditer(data):
            if span := read_generated(data, match.end(), is_expected=True):
                yield span


def _find_after_mentions(data: bytes) -> Iterator[Span]:
    """Find a password that follows the word "password" in a sentence or a table: `The password for root is: ...`."""
    read_to = 0
    for mention in _MENTION.finditer(data):
        if _OWN_VALUE.match(data, mention.end(), mention.end() + NAME_BYTES):
            continue
        start, stop = max(read_to, mention.end()), mention.end() + MENTION_BYTES
        line_end = _LINE_END.search(data, start, stop)
        read_to = line_end.start() if line_end else stop
        for spaces in _SPACES.finditer(data, start, read_to):
            if span := _read_after_mention(data, data[mention.end() : spaces.start()], spaces.end()):
                yield span


def _read_after_mention(data: bytes, between: bytes, start: int) -> Span | None:
    """Read one word of a line about a password. ``between`` is the text from the mention up to this word."""
    span = read_generated(data, start, is_expected=bool(_ANNOUNCEMENT.search(between)))
    if span is None or _OTHER_LABEL.search(between):
        return None
    value = data[span[0] : span[1]]
    if _OTHER_VALUE.search(value) or NAMED_DIGEST.search(value):
        return None
    field = _FIELD.fullmatch(value)
    if field and (is_wordy(field[1]) or _OTHER_LABEL.search(field[1])):
        return None
    # In a program, an announcement is not enough. The value must look generated on its own.
    if not is_generated(value) and is_in_program(data, *span):
        return None
    return span


def _is_name_of_secret(data: bytes, end: int) -> bool:
    """Check whether the whole name that ends at ``end`` clearly names a secret."""
    match = _NAME_REVERSED.match(data[max(0, end - NAME_BYTES) : end][::-1])
    name = match[0][::-1].decode() if match else ""
    if _NEXT_ARGUMENT.match(data, end) and not data.endswith((b'"', b"'"), 0, end - len(name)):
        return False  # the name is only the end of the argument before
    is_secret = choose_assignment_validator(name) not in (None, random_key, random_text)
    return is_secret or name.lower().endswith(_JOINED_ENDINGS)


def _read_run(data: bytes, start: int) -> bytes:
    """Return the text up to the next space or line break. In JSON inside a text, the line break is escaped."""
    match = _RUN.match(data, start, start + READ_BYTES)
    run = match[0] if match else b""
    line_break = _ESCAPED_BREAK.search(run)
    if line_break and is_in_escaped_text(data, start):
        return run[: line_break.start(1)]
    return run


def is_in_escaped_text(data: bytes, position: int) -> bool:
    """Check whether the line up to this position looks like a string of JSON, in which line breaks are escaped."""
    before = data[max(0, position - READ_BYTES) : position].rpartition(b"\x00")[2].rpartition(b"\n")[2]
    return b"\\n" in before or b'": "' in before[:-1] or b'":"' in before[:-1]


def read_generated(data: bytes, start: int, *, is_expected: bool = False) -> Span | None:
    """Return the span of the value that starts here, without its quotes, if `is_generated` accepts the value.

    ``is_expected`` says that the format has a password at this place, which makes `is_generated` less strict.
    """
    run = _read_run(data, start)
    if len(run) < GENERATED_CHARS_MIN:  # this only saves time, since source code is full of `token=None`
        return None
    if NAMED_DIGEST.match(run) or _REDIRECTION.match(run):
        return None
    opening = _OPENING.match(run)
    if opening and is_appended_variable(data, start + opening.end()):
        return None
    closing_quote = _find_closing_quote(run, opening) if opening else None
    if opening and closing_quote is not None:
        value_start, value_end = opening.end(), closing_quote
    elif query_value := _QUERY_VALUE.match(run):
        value_start, value_end = query_value.span()
    elif _EXPRESSION_START.match(run) and is_in_program(data, start, start + len(run)):
        return None
    else:
        value_start, value_end = 0, _find_unquoted_end(run)
    if not is_generated(run[value_start:value_end], is_expected=is_expected):
        return None
    span = start + value_start, start + value_end
    return None if is_public_value(data, *span) else span


def _find_unquoted_end(run: bytes) -> int:
    """Return where an unquoted value ends: at the next field, before a final delimiter, or at the end of the run."""
    if next_field := _NEXT_ROW.search(run) or _NEXT_FIELD.search(run, UNCUT_BYTES):
        return next_field.start()
    if run.endswith((b'"', b"'", b",", b";", b"&")):
        return len(run) - 1
    return len(run)


def is_in_program(data: bytes, start: int, end: int) -> bool:
    """Check whether the text around a value is source code. The value is left out, since it may look like code."""
    before = data[max(0, start - CONTEXT_BYTES) : start]
    if _VARIABLE_IN_STRING.search(before, max(0, len(before) - NAME_BYTES)):
        return False
    return is_source_code(before + b"_" + data[end : end + CONTEXT_BYTES], len(before))


def _find_closing_quote(run: bytes, opening: re.Match[bytes]) -> int | None:
    """Return the position of the quote that closes ``opening``, or None if the run has no such quote."""
    pattern = _CLOSING[opening[1]]
    closing = (
        pattern.match(run, opening.end())  # an empty string
        or pattern.search(run, opening.end() + UNCUT_BYTES)  # an earlier quote may be a part of the password
        or pattern.search(run, opening.end())
    )
    return closing.start() if closing else None


def _read_before_host(data: bytes, start: int) -> Span | None:
    """Read the password in `scheme://user:password@host`. It ends at the last `@`, because it may contain others."""
    run = _read_run(data, start)
    if b"@" not in run or _PORT.match(run):
        return None
    if run.startswith(b"//") and data.endswith((b"http:", b"https:", b"socks5:", b"socks5h:"), 0, start):
        return None  # The supposed user name is the scheme of a proxy.
    next_address = _NEXT_ADDRESS.search(run, UNCUT_BYTES)
    address_end = next_address.start() if next_address else len(run)
    at_signs = [host.start() for host in _HOST.finditer(run, 0, address_end)]
    for end in reversed(at_signs[-2:]):  # the last `@` may belong to the path, so also try the one before it
        is_login = b"/" not in run[:end] and not run.startswith(b"@sha256:", end)  # not a repository or an image
        if is_generated(run[:end], is_expected=is_login) or (is_login and is_random(run[:end])):
            return start, start + end
    return None


def _read_go_login(data: bytes, end: int) -> Span | None:
    """Read the password in `user:password@tcp(`, backwards from the host."""
    reversed_run = _RUN.match(data[max(0, end - READ_BYTES) : end][::-1])
    run = reversed_run[0][::-1] if reversed_run else b""
    user = _GO_USER.search(run)
    if user is None:
        return None
    password = run[user.end() :]
    return (end - len(password), end) if is_generated(password, is_expected=True) else None
