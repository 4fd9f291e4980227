r"""Join the messages of a structured log into the text that the program has printed. Pure.

Docker, journald and most log services store each line of a program's output in a record of its own. A table or a list
of passwords is then spread over many records, with times and other fields between its rows. This module puts the lines
together again, so that every reader of plain text also works on such a log.

    >>> log = Layer(rb'{"log":"password\n","time":"10:11"} {"log":"tiger\u003c3\n","time":"10:12"}')
    >>> next(extract_message_layers(log)).data
    b'password\ntiger<3\n'

The records may be JSON or logfmt inside a text, or objects of the document itself. Log services often return the
newest record first, and the times in the records do not reliably show that. A log that mentions a password is
therefore read in both orders.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

import re2

from sluicegate.policies.output import naming
from sluicegate.policies.output.decodings import JSON_ESCAPE, Layer, decode_escape

_FIELDS: Final = rb"(?:log|msg|@?message|Message|MESSAGE|textPayload|line|body|@m)"
"""The names under which log formats and log services store a line."""
_STRING: Final = rb'"((?>[^"\\\n\x00]+|\\[^\n\x00])*+)"'
_LOKI_TIME: Final = rb"1[0-9]{18}"
"""Loki stores each line as a pair with its time in nanoseconds."""
_BEFORE_STRING: Final = {
    "JSON": rb'"%b" ?: ?' % _FIELDS,
    "logfmt": rb"(?<![\w.-])%b=" % _FIELDS,
    "CloudWatch Logs Insights": rb'"@message",\s{0,80}"value": ?',
    "Loki": rb'"%b",\s{0,80}' % _LOKI_TIME,
}
"""Patterns for what precedes a message in quotes. The keys only document the patterns."""
_LOGRUS_LEVEL: Final = rb"(?:DEBU|INFO|WARN|ERRO)\[[0-9TZ:.+-]{4,35}\] "
_BARE_MESSAGES: Final = {
    "logfmt": rb'(?<![^\s])%b=([^\s"\x00]+)' % _FIELDS,
    "an entry of the document": rb"(?<![^\x00])(?:%b|values\x01%b\x00values)\x01([^\x00]*)" % (_FIELDS, _LOKI_TIME),
    "logrus on a terminal, up to its fields": rb"%b((?>(?! [a-z_]{2,30}=)[^\n\x00])*)" % _LOGRUS_LEVEL,
}
"""Patterns for a message without quotes, which is their only group."""
_MESSAGE: Final = re.compile(
    rb"(?:%b)%b|%b" % (b"|".join(_BEFORE_STRING.values()), _STRING, b"|".join(_BARE_MESSAGES.values()))
)
"""Matches a message in quotes (group 1), or one without quotes (a later group)."""
_FIELD: Final = re2.compile(rb'%b(?:" ?[:,]|=|\x01)|["\x01]%b["\x00]|%b' % (_FIELDS, _LOKI_TIME, _LOGRUS_LEVEL))
_PASSWORD: Final = re2.compile(rb"(?i)passw|passphrase")
_HINT: Final = re2.compile(rb"(?i)%b" % naming.HINT.encode())


def extract_message_layers(layer: Layer) -> Iterator[Layer]:
    """Yield layers with one line for each message, if there are several and one of them mentions a secret."""
    data = layer.data
    if not _FIELD.search(data) or not _HINT.search(data):  # Two quick searches rule out most texts.
        return
    messages = list(_MESSAGE.finditer(data))
    text = b"\n".join(message[0] for message in messages)
    if len(messages) < 2 or not _HINT.search(text):
        return
    yield from _join_messages(layer, messages)
    if _PASSWORD.search(text):
        yield from _join_messages(layer, reversed(messages))


def _join_messages(layer: Layer, messages: Iterable[re.Match[bytes]]) -> Iterator[Layer]:
    data, child = layer.data, Layer(b"", layer, "messages")
    for message in messages:
        start, end = message.span(message.lastindex or 0)
        is_quoted, last_piece = message.lastindex == 1, b""
        if data.endswith(b"\n", start, end):
            end -= 1  # It is added below as a new segment, because the scan skips text that is only copied.
        for escape in JSON_ESCAPE.finditer(data, start, end) if is_quoted else ():
            child.add(data[start : escape.start()], start, escape.start(), exact=True)
            start, last_piece = escape.end(), decode_escape(escape[0])
            child.add(last_piece, *escape.span(), exact=False)
        child.add(data[start:end], start, end, exact=True)
        if start < end or last_piece != b"\n":
            child.add(b"\n", end - 1, end, exact=False)
    return child.finish()
