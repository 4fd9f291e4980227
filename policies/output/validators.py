"""Validators check what a pattern cannot: check digits, number ranges, randomness and the text around a match.

A pattern for card numbers also matches order numbers. Without validators, review would redact so much harmless data
that agents could not use their tools. Here the second number has a wrong check digit:

    >>> card(b"paid with 4111 1111 1111 1111", 10, 29)
    (10, 29)
    >>> card(b"paid with 4111 1111 1111 1112", 10, 29) is None
    True

A validator receives the scan text and the start and end of a match. It returns the exact span of the finding, which
may differ from the match, or None to reject the match. Validators are pure, and read only a bounded amount of text
around the match. Detectors refer to them by their names in `VALIDATORS`, so those names must not change.
"""

from __future__ import annotations

import ipaddress
import re
import unicodedata
from collections.abc import Callable
from typing import Final

import re2

from sluicegate.policies.output.assignments import assigned, compared, in_address, in_query
from sluicegate.policies.output.boundaries import DIGITS, WORD, is_continuation
from sluicegate.policies.output.literals import find_parameter_end, is_literal
from sluicegate.policies.output.phones import phone, phone_at_home, phone_by_word
from sluicegate.policies.output.secret_validators import (
    Span,
    basic,
    discord,
    has_digit_and_letter,
    jwt,
    key_material,
    mixed,
    no_identifier,
    no_placeholder,
    no_word,
    own_key,
    own_token,
    password,
    password_in_text,
    password_of_user,
    random_key,
    raw_key,
    secret,
    secret_by_key,
)

Validator = Callable[[bytes, int, int], Span | None]

AROUND_BYTES: Final = 48
ADDRESS_BYTES_MAX: Final = 320
"""The longest e-mail address (RFC 5321, 4.5.3.1)."""

_ALPHANUMERIC: Final = WORD - frozenset(b"_")
_CARD_WORD: Final = re.compile(rb"(?i)card|visa|amex|master|credit|debit|\bpan\b|\bcc\b")
"""Matches a word that suggests a payment card: `Visa`, `credit`."""
_CARD_JOINED: Final = re.compile(
    rb"(?i)(?:(?:^|[^a-z0-9])(?:[a-z]+_)*(?:card|visa|amex|master|mastercard|discover|credit|debit|pan|cc)"
    rb"(?:_?(?:no|nr|num|number))?_?|%b)$"
)
"""Matches a word that may be joined to a card number (`card_`, `PAN`), or the start of a magnetic track (`%B`)."""
_CARD_GROUPS: Final = frozenset({(4, 4, 4, 4), (4, 4, 4, 4, 3), (4, 6, 5), (4, 6, 4), (4, 4, 4, 1), (4, 3, 3, 3)})
"""The usual ways to group the digits of a card number."""
_LEADING_DOT: Final = re.compile(rb"[\[(][.*]\Z")
"""Matches the start of a list of dotted numbers, `[.`. Unicode's tables have such lists: `[.4181.0024.0002.5168]`."""
_OTHER_NUMBER_LABEL: Final = re.compile(
    rb"(?i)\b(?:part|order|invoice|serial|item|model|article|tracking)[ _-]?(?:no\.?|number|#)[\"':= \x01]{0,4}\Z"
)
"""Matches a label that announces some other kind of number: `Order no. `, `invoice_number: `."""
_TAXPAYER: Final = re.compile(rb"9[0-9]{2}[^0-9]*(?:5[0-9]|6[0-5]|7[0-9]|8[0-8]|9[0-24-9])[^0-9]*[0-9]{4}")
"""Matches an ITIN, which the US gives to taxpayers without a social security number: `912-70-1234`."""
_VERSION_BEFORE: Final = re2.compile(
    rb"(?i)(?:\b(?:v|ver|version|release|rel|build|firmware|assembly|driver|sdk|revision|upgrade[ds]?|bump(?:ed)?)"
    rb"[\s_.:='\"\x01-]*(?:(?:to|from|is|of)\s+)?|[=~><!]=\s?|version[^.]{0,12}|"
    rb"\b(?:sections?|clauses?|chapters?|appendix|annex|paragraphs?|figures?)\s+|\x{a7}\s?)$"
)
"""Matches text that announces a version or a section, and not an IP address: `firmware `, `>= `, `section `."""
_PRODUCT_BEFORE: Final = re2.compile(
    rb"(?i)(?:chrom(?:e|ium)|crios|edga?|edgios|safari|firefox|opera|opr|version|electron|brave|vivaldi|yabrowser|"
    rb"browser|webkit|cef|trident|curl|mobile)/$"
)
"""Matches a product in a User-Agent header, which its version follows: `Chrome/`."""
_LABEL_BEFORE: Final = re.compile(rb"(?:^|[^A-Za-z_:])(?:[A-Za-z_]*[G-Zg-z_][A-Za-z_]*|[A-Za-z_]{5,}):$")
"""Matches a label that cannot be the first group of the IPv6 address after it: `addr:`."""
_UNSPACED: Final = "\u2e80-\ua4cf\uac00-\ud7af\uf900-\ufaff\uff66-\uff9f"
"""Letters of scripts without spaces between words: ideographs, kana, hangul."""
_UNSPACED_BEFORE: Final = re.compile(rf".*[{_UNSPACED}](?=[!-~][^{_UNSPACED}]*\Z)", re.DOTALL)
"""Matches words in such a script that are joined to the start of an address: `連絡先` in `連絡先ann`."""
_UNSPACED_AFTER: Final = re.compile(rf"\.[A-Za-z]{{2,24}}(?=[{_UNSPACED}])")
"""Matches a top-level domain that text in such a script follows: `.jpまで`."""
_FILE_EXTENSIONS: Final = frozenset(
    b"png jpg jpeg gif svg webp ico bmp pdf js mjs ts css scss html md txt json yaml yml xml csv zip gz tar py go rs "
    b"java rb php sh service socket timer target mount conf cfg ini log lock toml sql".split()
)
_VCS_USERS: Final = frozenset(b"git hg svn".split())
_IBAN_CHARS: Final = {
    **dict.fromkeys("NO".split(), 15),
    **dict.fromkeys("BE".split(), 16),
    **dict.fromkeys("AX DK FI FO GL NL FK SD".split(), 18),
    **dict.fromkeys("MK SI".split(), 19),
    **dict.fromkeys("AT BA EE KZ LT LU XK MN".split(), 20),
    **dict.fromkeys("CH HR LI LV".split(), 21),
    **dict.fromkeys("BG BH CR DE GB GG IM JE GE IE ME RS VA".split(), 22),
    **dict.fromkeys("AE GI IL IQ TL OM SO".split(), 23),
    **dict.fromkeys("AD CZ ES MD PK RO SA SE SK TN VG".split(), 24),
    **dict.fromkeys("PT ST LY AO CV GW MZ".split(), 25),
    **dict.fromkeys("IS TR DZ IR".split(), 26),
    **dict.fromkeys("FR GF GP MQ RE PF TF YT NC BL MF PM WF GR IT MC MR SM DJ BI CF CG CM GA GQ KM MG TD".split(), 27),
    **dict.fromkeys("AL AZ BY CY DO GT HU LB PL SV NI HN BF BJ CI MA ML NE SN TG".split(), 28),
    **dict.fromkeys("BR EG PS QA UA".split(), 29),
    **dict.fromkeys("JO KW MU YE".split(), 30),
    **dict.fromkeys("MT SC".split(), 31),
    **dict.fromkeys("LC".split(), 32),
    **dict.fromkeys("RU".split(), 33),
}
"""The length of an IBAN by country (SWIFT registry of ISO 13616), also of territories and of countries outside it."""


def card(text: bytes, start: int, end: int) -> Span | None:
    """Accept a payment card: a known range and length, usual groups, a valid check digit, nothing joined to it.

    Lengths that are rare for cards and common for other numbers (13 and 19) need a word such as `card` before them.
    """
    before = text[max(0, start - AROUND_BYTES) : start]
    if before and before[-1] in WORD and not _CARD_JOINED.search(before):
        return None
    if is_continuation(before[-2:]):
        return None
    # The match may include digits of a following number, so try each end, the longest first. A card number has from
    # 13 characters (13 digits) to 23 characters (19 digits and 4 separators).
    for stop in range(min(end, start + 23), start + 12, -1):
        if text[stop - 1] not in DIGITS or (stop < len(text) and text[stop] in _ALPHANUMERIC):
            continue
        groups = re.split(rb"[ .+-]", text[start:stop])
        digits = b"".join(groups)
        if not _is_issued(digits.decode()) or not is_luhn_valid(digits):
            continue
        separators = set(text[start:stop]) - DIGITS
        has_usual_groups = len(groups) == 1 or tuple(map(len, groups)) in _CARD_GROUPS
        if len(separators) > 1 or not has_usual_groups:
            continue
        if text[stop : stop + 1] == b"." and text[stop + 1 : stop + 2].isdigit():
            continue  # the integer part of a decimal number
        is_doubtful = len(digits) in {13, 19} or (b"." in text[start:stop] and _LEADING_DOT.search(before))
        if is_doubtful and not _CARD_WORD.search(before):
            continue
        return start, stop
    return None


def _is_issued(digits: str) -> bool:
    """Check whether a card network issues numbers with this prefix and length."""
    length = len(digits)
    first_two, first_three, first_four = int(digits[:2]), int(digits[:3]), int(digits[:4])
    if digits[0] == "4":  # Visa
        return length in {13, 16, 19}
    if length == 15:  # American Express
        return first_two in {34, 37}
    if length == 14:  # Diners Club
        return first_two in {36, 38, 39} or 300 <= first_three <= 305
    if length != 16:
        return False
    is_mastercard = 51 <= first_two <= 55 or 2221 <= first_four <= 2720
    is_discover = first_four == 6011 or first_two == 65 or 644 <= first_three <= 649
    is_unionpay = first_two == 62
    is_jcb = 3528 <= first_four <= 3589
    is_maestro_or_dankort = first_four in {5018, 5019, 5020, 5038, 6304, 6759, 6761, 6762, 6763}
    return is_mastercard or is_discover or is_unionpay or is_jcb or is_maestro_or_dankort


def is_luhn_valid(digits: bytes) -> bool:
    """Whether the check digit of ISO/IEC 7812-1 is valid."""
    total = 0
    for index, digit in enumerate(reversed(digits)):
        value = digit - 48  # 48 is the ASCII code of "0"
        if index % 2:
            value *= 2
            if value > 9:
                value -= 9  # the sum of its two digits
        total += value
    return total % 10 == 0


def iban(text: bytes, start: int, end: int) -> Span | None:
    """Accept an ISO 13616 account number: the length for its country and valid check digits (ISO 7064, mod 97-10)."""
    has_label = text[max(0, start - 4) : start].lower() == b"iban"
    if start and not has_label and (text[start - 1] in _ALPHANUMERIC or text[start - 1] in b"-/+"):
        return None
    length = _IBAN_CHARS.get(text[start : start + 2].decode("ascii", "replace").upper())
    if length is None:
        return None
    chars, stop = bytearray(), start
    while stop < len(text) and len(chars) < length:
        byte = text[stop]
        if byte in _ALPHANUMERIC:
            chars.append(byte)
        elif byte not in b" +-" or stop + 1 >= len(text) or text[stop + 1] in b" +-":
            break
        stop += 1
    if len(chars) != length or (stop < len(text) and text[stop] in _ALPHANUMERIC):
        return None
    if not (has_label or chars[2:].isdigit() or chars[2:].isupper() or chars[2:].islower()):
        return None  # mixed case suggests base64
    groups = re.split(rb"[ +-]", text[start:stop])
    if len(groups) > 1 and (any(len(group) != 4 for group in groups[:-1]) or len(groups[-1]) > 4):
        return None
    # The check moves the country and the check digits to the end, and replaces A to Z with 10 to 35.
    rotated = (chars[4:] + chars[:4]).decode().upper()
    number = int("".join(str(int(char, 36)) for char in rotated))
    return (start, stop) if number % 97 == 1 else None


def ssn(text: bytes, start: int, end: int) -> Span | None:
    """Accept a US social security number. Areas 000, 666 and 9xx, group 00 and serial 0000 do not exist."""
    if _OTHER_NUMBER_LABEL.search(text[max(0, start - AROUND_BYTES) : start]):
        return None
    return (start, end) if _is_valid_ssn(text[start:end]) and _is_standalone(text, start, end) else None


def ssn_by_word(text: bytes, start: int, end: int) -> Span | None:
    """Accept a social security number or an ITIN directly after a word such as `ssn`. The word may be joined to it."""
    is_valid = _is_valid_ssn(text[start:end]) or _TAXPAYER.fullmatch(text, start, end)
    return (start, end) if is_valid and not _is_continued(text, end) else None


def _is_valid_ssn(number: bytes) -> bool:
    digits = bytes(byte for byte in number if byte in DIGITS)
    area, group, serial = digits[:3], digits[3:5], digits[5:]
    if len(digits) != 9 or area in {b"000", b"666"} or area.startswith(b"9"):
        return False
    return group != b"00" and serial != b"0000" and len(set(digits)) > 1


def _is_standalone(text: bytes, start: int, end: int) -> bool:
    """Whether no number, word or path continues to the left or right of a match."""
    before = text[max(0, start - 2) : start]
    if before and (before[-1] in _ALPHANUMERIC or before[-1] in b"-+" or is_continuation(before)):
        return False
    return not _is_continued(text, end)


def _is_continued(text: bytes, end: int) -> bool:
    """Whether a word or another group is joined to the end of a number."""
    after = text[end : end + 2]
    return bool(after) and (after[0] in _ALPHANUMERIC or (after[0] in b"-/." and after[1:].isdigit()))


def email(text: bytes, start: int, end: int) -> Span | None:
    """Accept a person's e-mail address: not a file (`logo@2x.png`) or a clone URL (`git@github.com:owner/name`)."""
    trimmed = _trim_address(text, start, end)
    if trimmed is None:
        return None
    start, end = trimmed
    local, _, domain = text[start:end].rpartition(b"@")
    if start and (text[start - 1] in WORD or text[start - 1] in b".%+'-"):
        return None
    top_level_domain = domain.rpartition(b".")[2].lower()
    if top_level_domain in _FILE_EXTENSIONS or b".." in domain or local.lower() in _VCS_USERS:
        return None
    return start, end


def _trim_address(text: bytes, start: int, end: int) -> Span | None:
    """Trim what cannot belong to an address: typographic punctuation, and words of a script without spaces.

    The pattern accepts every non-ASCII character as a letter, because that is fast.
    """
    if text[start:end].isascii():
        return start, end
    at_sign = text.rfind(b"@", start, end)

    # The local part starts after the last character that cannot belong to it.
    local = text[max(start, at_sign - ADDRESS_BYTES_MAX) : at_sign].decode("utf-8", "replace")
    local_start = max((index + 1 for index, char in enumerate(local) if not _is_address_character(char)), default=0)
    if joined_words := _UNSPACED_BEFORE.match(local, local_start):
        local_start = joined_words.end()
    if local_start:
        start = at_sign - len(local[local_start:].encode())

    # The domain ends before the first character that cannot belong to it.
    domain = text[at_sign + 1 : min(end, at_sign + ADDRESS_BYTES_MAX)].decode("utf-8", "replace")
    domain_end = next((index for index, char in enumerate(domain) if not _is_address_character(char)), len(domain))
    if top_level_domain := _UNSPACED_AFTER.search(domain, 0, domain_end):
        domain_end = top_level_domain.end()
    domain = domain[:domain_end].rstrip(".-")
    if start >= at_sign or len(domain.rpartition(".")[2]) < 2 or "." not in domain:
        return None
    return start, at_sign + 1 + len(domain.encode())


def _is_address_character(char: str) -> bool:
    """Check whether an address may contain a character (RFC 6531). The pattern has already checked the ASCII ones."""
    return char.isascii() or unicodedata.category(char)[0] in "LMN"


def ip4(text: bytes, start: int, end: int) -> Span | None:
    """Accept an IPv4 address, but not a four-part version, 0.0.0.0, a loopback address or a mask."""
    if start and (
        text[start - 1] in WORD or text[start - 1 : start] == b"." or is_continuation(text[start - 2 : start])
    ):
        return None
    if end < len(text) and (text[end] in WORD or (text[end] in b".-" and text[end + 1 : end + 2].isalnum())):
        return None
    before = text[max(0, start - AROUND_BYTES) : start]
    if _VERSION_BEFORE.search(before) or _PRODUCT_BEFORE.search(before):
        return None
    try:
        address = ipaddress.IPv4Address(text[start:end].decode().partition("/")[0])
    except ValueError:
        return None
    if address.is_unspecified or address.is_loopback or address.packed[0] in {0, 255}:
        return None
    return start, end


def ip6(text: bytes, start: int, end: int) -> Span | None:
    """Accept an IPv6 address, but not a name such as `std::dec`, a fingerprint or the loopback address."""
    joined = start > 0 and (text[start - 1] in WORD or text[start - 1] in b":.")
    if joined and not _LABEL_BEFORE.search(text[max(0, start - AROUND_BYTES) : start]):
        return None
    if end < len(text) and (text[end] in WORD or text[end] == ord(":")):
        return None
    try:
        without_zone_or_mask = re.split("[%/]", text[start:end].decode())[0]
        address = ipaddress.IPv6Address(without_zone_or_mask)
    except ValueError:
        return None
    if address.is_unspecified or address.is_loopback:
        return None
    groups = [group for group in text[start:end].split(b":") if group]
    if len(groups) == 8 and all(len(group) == 2 for group in groups):
        return None  # the octets of an EUI-64, or something written like it
    has_no_digits = not any(byte in DIGITS for byte in text[start:end])
    if len(groups) < 2 or (has_no_digits and len(groups) < 4):
        return None  # more likely a qualified name in a program, such as `Face::add`
    return start, end


def _require_literal(validator: Validator) -> Validator:
    """Wrap a validator for values after a name so that it rejects identifiers, types and calls in source code."""

    def validate(text: bytes, start: int, end: int) -> Span | None:
        end = find_parameter_end(text, start, end)
        return validator(text, start, end) if is_literal(text, start, end) else None

    return validate


VALIDATORS: Final[dict[str, Validator]] = {
    validator.__name__: validator
    for validator in (
        card,
        iban,
        ssn,
        ssn_by_word,
        email,
        phone,
        phone_by_word,
        phone_at_home,
        ip4,
        ip6,
        jwt,
        basic,
        password,
        password_in_text,
        password_of_user,
        secret,
        secret_by_key,
        mixed,
        discord,
        no_word,
        no_placeholder,
        has_digit_and_letter,
        assigned,
        compared,
        in_address,
        in_query,
        key_material,
        no_identifier,
        own_key,
        own_token,
        raw_key,
    )
} | {
    f"literal_{validator.__name__}": _require_literal(validator)
    for validator in (password, password_in_text, secret, secret_by_key, mixed, random_key)
}
"""Validators by the names that detectors use."""
