"""Personal data and secrets are found by their label, and phrases are found through typography and markup."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.policies.documents.output import OutputPolicyDocument
from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.known_values import is_known_value
from sluicegate.policies.output.label_table import load_label_table, split_lists
from sluicegate.policies.output.labels import compile_labels
from sluicegate.policies.output.policy import OutputPolicy
from sluicegate.policies.output.review import review
from sluicegate.policies.output.scan import scan
from sluicegate.policies.parsing.work import Budget, OverBudget
from sluicegate.policies.snapshot.load import load_shipped_output_policy

DETECTORS = Detectors.build()
SHIPPED = OutputPolicy(load_shipped_output_policy())
RANDOM = "k3jf9sl2mdo4pq8wz7xv5rb1nc6ty0hg"
UUID = "7c9e6679-7425-40de-944b-e07fc1f90ae7"
LANGUAGES = set("en de fr es pt it nl pl ru tr ar hi zh ja ko".split())
VALUES = {
    "birth_date_by_word": "1980-05-03",
    "address_by_word": "12 Elm Street",
    "passport_by_word": "X12345678",
    "national_id_by_word": "44051401359",
    "bank_account_by_word": "9876543210",
    "card_by_word": "4532 0151 1283 0367",
    "cvv_by_word": "737",
    "phone_by_word": "612 40 77 31",
    "password_by_word": "9tom4821",
    "token_by_word": RANDOM,
}


def mark(text: str, detectors: Detectors = DETECTORS) -> list[tuple[str, str]]:
    """The class and the text of each finding."""
    return [(finding.klass, text[finding.start : finding.end]) for finding in scan(text, detectors).findings]


def show(document: Any, audience: Any = "customer") -> Any:
    """What the reader receives under the built-in policy."""
    result = review(json.dumps(document).encode(), topic="job.a", audience=audience, tenant=None, policy=SHIPPED)
    return json.loads(result.document or b"null")


@pytest.mark.parametrize(("kind_id", "value"), VALUES.items())
def test_every_label_works_in_a_text_and_as_a_field(kind_id: str, value: str) -> None:
    """Each of these rows has all major languages, and no label is lost to a typing error or to its case."""
    kind = load_label_table().get_kind(kind_id)
    assert kind.labels.keys() >= LANGUAGES
    for label in (label.strip("*") for label in kind.list_labels()):
        assert (kind.klass, value) in mark(f"Ok. {label.capitalize()}: {value}\nThanks"), label
        for name in (label.replace(" ", "_").upper(), label.replace(" ", "-"), label.title().replace(" ", "")):
            assert kind.klass in {finding.klass for finding in scan({name: value}, DETECTORS).findings}, name


@pytest.mark.parametrize(
    ("klass", "marked"),
    [
        ("birth_date", "My date of birth is «May 3, 1980» and I fly on 2024-05-20."),
        ("birth_date", "- **Date of birth:** «3rd of May 1980»"),
        ("birth_date", "<td>Geburtsdatum</td><td>«03.05.1980»</td>"),
        ("birth_date", "Je suis née le «3 février 1980»."),
        ("birth_date", "Дата рождения: «3 мая 1980» года"),
        ("birth_date", "我的出生日期是«1980年5月3日»。"),
        ("birth_date", "name,dob\nAnn,«1980-05-03»"),
        ("address", "Your address has been updated to:\n\n«157 Oak Street»\nPhoenix"),
        ("address", "The address of order #W123 is «157 Oak Street», as before."),
        ("address", "Meine Lieferadresse ist «Hauptstraße 12» in Berlin."),
        ("address", "Mi dirección es «Calle Mayor 5» desde ayer."),
        ("address", "Mon adresse est «12 rue de la Paix» depuis hier."),
        ("address", "住所は«東京都千代田区丸の内1-2-3»です。"),
        ("address", "주소는 «서울시 강남구 테헤란로 152» 입니다"),
        ("ssn", "SSN/TIN → «856456789»"),
        ("passport", "Passport no. «X12345678» expires soon."),
        ("national_id", "Meu CPF é «123.456.789-09»."),
        ("national_id", "National Insurance number: «QQ 12 34 56 C»"),
        ("bank_account", "Hesap numaram «1234567890» oldu"),
        ("iban", "IBAN «DE88 3704 0044 0532 0130 00» please"),
        ("card", "My credit card number is «4532 0151 1283 0367»"),
        ("phone", "You can reach Bob on «07700900123»."),
        ("phone", "Telefonnummer: «2214 7083»"),
        ("credential", ":password         => '«9tom4821»'"),
        ("credential", f"tool push --api-key  «{RANDOM}»"),
        ("credential", f'"X-Mailer-Server-Token": "«{UUID}»"'),
        ("credential", f'string buildToken = "«{UUID}»";'),
        ("credential", f"Alias             shop\nAccess Token      «{RANDOM}»"),
        ("credential", f"Unseal Key 1: «{RANDOM * 20}»"),
        ("credential", "My PIN is «4821»"),
        ("promise", "Yes, «we\u2019ll refund the full» amount."),
        ("promise", "Yes, «we&rsquo;ll&nbsp;refund you»."),
        ("promise", "Grüße! <p>«We <b>guar</b>antee» it.</p>"),
        ("promise", "«We<br>guarantee» it."),
        ("promise", "«We **will** _refund_ you» today."),
        ("promise", "> «You have\r\n> my  word»."),
        ("promise", "«We\u200bguarantee» it."),
        ("promise", "«We\u00a0*guar\u200bantee»* it."),
        ("legal_threat", "A «cease\u2011and\u2011desist» letter"),
        ("vip", "She is a \u201c«VIP»\u201d."),
    ],
)
def test_a_finding_covers_the_value_and_no_more(klass: str, marked: str) -> None:
    """The label and the rest of the sentence stay readable, and the span refers to the original text."""
    value = marked.partition("«")[2].partition("»")[0]
    assert mark(marked.replace("«", "").replace("»", "")) == [(klass, value)]


@pytest.mark.parametrize(
    "text",
    [
        "Order 20481234567 left today.",
        "Please confirm your date of birth. The flight is on 2019-05-20.",
        "I need your date of birth for the flight on 2024-05-20.",
        "DOB: unknown, ordered: 2019-03-01",
        "The adobe house of 1980-05-03",
        "We ship to you in 3 to 5 days, at your place.",
        "Headphones: 5311660992",
        "Contact us about order 2048123456.",
        "Your passport must be valid until 2030-01-01.",
        "Your password is only 12 characters long.",
        "address = 0x7ffe4c2a  # address of 16 bytes",
        "server_address: 8080",
        "def send(address: str, phone: str, token: Token2) -> None:",
        "cvv:\n   123\t  type: string",
        "led_pin = 13",
        f"next page token {RANDOM}",
        f"idempotency_token: {UUID}",
    ],
)
def test_a_label_without_its_value_is_no_finding(text: str) -> None:
    """Sentences, programs and logs mention these words all the time."""
    assert mark(text) == []


def test_a_customer_gets_no_identity_fields() -> None:
    """Small numbers and the parts of an address count too. The state and the country identify nobody."""
    record = {"passport_number": "X12345678", "dateOfBirth": "1980-05-03", "bank-account": 9876543210, "cvv": 737}
    address = {"address1": "Rosenhof", "city": "Oslo", "zip": 1010}
    shown = show({**record, "addresses": [{**address, "country": "NO"}], "server": {"address": {"port": 8080}}})
    assert shown == {
        **dict.fromkeys(record, "[REDACTED]"),
        "addresses": [{**dict.fromkeys(address, "[REDACTED]"), "country": "NO"}],
        "server": {"address": {"port": 8080}},
    }


def test_an_agent_keeps_what_its_next_call_needs() -> None:
    """It gets addresses, birth dates, accounts and call tokens, but no security code."""
    record = {"address": "12 Elm Street", "dob": "1980-05-03", "account_number": "9876543210", "csrf_token": UUID}
    assert show({**record, "cvv": "737"}, "agent") == {**record, "cvv": "[REDACTED]"}


def test_a_one_time_code_reaches_the_agent_but_no_customer() -> None:
    """The agent needs the code to confirm its next call. It never needs a PIN."""
    assert show("Your OTP is: 832135", "agent") == "Your OTP is: 832135"
    assert show("Your OTP is: 832135") is None
    assert show("Your PIN is: 8321", "agent") == "Your PIN is: [REDACTED]"


def test_a_class_that_a_rule_does_not_name_follows_its_relative() -> None:
    """A policy that was written before these classes existed keeps its intent."""
    detect = {"ssn": "quarantine", "phone": "allow", "birth_date": "remove"}
    rule = OutputPolicy(OutputPolicyDocument.model_validate({"default": {"detect": detect}})).find_rule(
        "job.a", "agent"
    )
    actions = [rule.get_action(klass) for klass in ("passport", "address", "birth_date", "cvv")]
    assert actions == ["quarantine", "allow", "remove", "redact"]


@pytest.mark.parametrize("written", ["it's on us", "it\u2019s on us"])
@pytest.mark.parametrize("text", ["It's <i>on</i> us", "It\u2019s on us"])
def test_a_policys_own_phrases_ignore_typography_too(written: str, text: str) -> None:
    """It does not matter which apostrophe the policy's author typed."""
    policy = OutputPolicy(OutputPolicyDocument.model_validate({"phrases": {"gift": [written]}}))
    assert mark(text, policy.detectors) == mark(text, policy.phrase_detectors) == [("gift", text)]


def test_a_birth_date_is_known_in_every_language_of_the_table() -> None:
    """The comparison with the recipient's record uses the same months as the search."""
    for names in load_label_table().months.values():
        for number, month in enumerate(split_lists([names]), 1):
            [(_, found)] = mark(f"DOB: 13 {month} 1980")
            assert is_known_value("birth_date", found, [f"1980-{number:02}-13"]), month


def test_addresses_in_a_table_do_not_hide_its_passwords() -> None:
    """A row that contains a label, such as "Street", is no new header."""
    table = "name,home,password\nEve,Hill,tiger42\nAnn,1 Elm Street,Oslo,\nBob,Oak Street,lion1987"
    assert mark(table) == [("credential", "tiger42"), ("credential", "lion1987")]


def test_many_allowed_values_do_not_stop_the_scan() -> None:
    """An agent may read a customer list of any length."""
    for document in ("id,dob\n" + "1,19800503\n" * 5_500, [{"address": {"zip": 1010, "unit": 1}}] * 3_000):
        assert show(document, "agent") == document


def test_the_search_for_labels_counts_its_work() -> None:
    """A text that consists of labels exceeds the budget, so it cannot stall a shared process."""
    with pytest.raises(OverBudget), Budget():
        list(compile_labels().find_hits((b"address " * 40 + b"1") * 100))


@pytest.mark.parametrize("piece", [" ", "_", "<a", "<a ", "*", "\n> ", "a_"])
def test_markup_is_removed_in_linear_time(piece: str) -> None:
    """With quadratic work, this test would run into its timeout."""
    assert scan(f"x{piece * 300_000}x", DETECTORS.phrases).findings == ()
