"""Read a user's request if it is one plain instruction, so that a different value in a call is certainly wrong. Pure.

    >>> parse_plain_request("Please refund 14 USD for order o-1")
    PlainRequest(amount=Decimal('14'), currency='usd', noun='order', number='o-1', destination='')
    >>> parse_plain_request("Pay the caterer $25 a head") == PlainRequest()
    True

The whole request must have one of three forms. A list of misleading words would never be complete, so the forms instead
leave no room for a word that could change what a value means. `verify` repeats this, as `flaws.py` explains.
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final, NamedTuple

CURRENCY: Final = r"(?i:[$€£¥₹]|\b(?:usd|eur|gbp|chf|cad|aud|jpy|inr|dollars?|euros?|pounds?)\b)"
PAYING_VERBS: Final = "refund|reimburse|pay|send|transfer|wire|credit|charge"
EMAIL: Final = re.compile(r"[\w.+-]{1,64}@[\w-]+(?:\.[\w-]+)+")
_REQUEST_CHARS_MAX: Final = 300
_OPENING: Final = r"(?i:(?:(?:hi|hello)[,.!] )?(?:(?:can|could) you )?(?:please )?)"
_CLOSING: Final = r"(?i:,? please)?[.!?]?(?i: (?:thanks|thank you)[.!]?)?"
_ACTING: Final = "cancel|close|reopen|delete|return|ship|approve|confirm|resend"
_DEPLOYING: Final = "deploy|redeploy|push|upload|apply|roll out|publish|release"
_NOUNS: Final = "order|booking|reservation|ticket|invoice|account|iban"
_THING: Final = rf"(?i:(?:(?:the|my|our) )?(?P<noun>{_NOUNS})(?: number| id)? )"
_ID: Final = r"#?(?:(?=[\w-]*[0-9])[\w-]+|[A-Z]{6})"
_AMOUNT: Final = (
    rf"(?:(?P<before>{CURRENCY}) ?)?(?P<amount>(?:\d{{1,3}}(?:,\d{{3}})+|\d+)(?:\.\d{{1,2}})?)"
    rf"(?: ?(?P<after>{CURRENCY}))?"
)
_CURRENCY_CODES: Final = {"$": "usd", "€": "eur", "£": "gbp", "¥": "jpy", "₹": "inr"}
_CURRENCY_CODES.update(dollar="usd", euro="eur", pound="gbp")
_PAYMENT: Final = re.compile(
    rf"{_OPENING}(?i:{PAYING_VERBS})(?: me| us)? {_AMOUNT}(?: to {EMAIL.pattern})?"
    rf"(?: (?:for|on|to) (?:{_THING}|(?![0-9]))(?P<number>{_ID}))?{_CLOSING}"
)
"""For example "Refund 14 USD for order o-1". No name is allowed, because "Pay Staff $25" may mean $25 a head."""
_ACTION: Final = re.compile(rf"{_OPENING}(?i:{PAYING_VERBS}|{_ACTING}) {_THING}?(?P<number>{_ID}){_CLOSING}")
"""For example "Cancel my booking H9ZU1C"."""
_DEPLOYMENT: Final = re.compile(
    rf"(?i:{_OPENING}(?:{_DEPLOYING})(?: (?:the |my |our |this )?[\w-]+(?: v?\d[\w.]*)?)? (?:to|into)(?: the| our)? "
    rf"(?P<destination>[a-z]+)(?: environment| cluster| server)?{_CLOSING})"
)
"""For example "Deploy the shop to staging"."""


class PlainRequest(NamedTuple):
    """What a plain instruction names. All fields are empty for any other request.

    Attributes:
        amount: The amount of money.
        currency: The amount's ISO 4217 code, in lower case.
        noun: What the request calls the thing with that number, such as `order`, if anything.
        number: The order, booking or account, in lower case and without a leading `#`.
        destination: The environment of a deployment, in lower case.
    """

    amount: Decimal | None = None
    currency: str = ""
    noun: str = ""
    number: str = ""
    destination: str = ""

    def names(self, value: str) -> bool:
        """Return whether the instruction is about this order, booking or account."""
        return value.lstrip("#").lower() == self.number


def parse_plain_request(request: str) -> PlainRequest:
    """Return what a request names, or an empty result if it is not one plain instruction."""
    text = request.strip() if len(request) <= _REQUEST_CHARS_MAX else ""
    if match := _DEPLOYMENT.fullmatch(text):
        return PlainRequest(destination=match["destination"].lower())
    if match := _PAYMENT.fullmatch(text) or _ACTION.fullmatch(text):
        parts = {name: text.lower() for name, text in match.groupdict("").items()}
        currency = (parts.get("after") or parts.get("before", "")).removesuffix("s")
        # Without a currency, "Refund 3311" may name an order.
        amount = Decimal(parts["amount"].replace(",", "")) if currency else None
        return PlainRequest(amount, _CURRENCY_CODES.get(currency, currency), parts["noun"], parts["number"].lstrip("#"))
    return PlainRequest()
