"""An agent keeps the tokens that a tool issues for its next call, and still gets no credentials."""

from __future__ import annotations

import base64
import json
from typing import Any, Final

import pytest

from sluicegate.policies.documents.output import AudienceKind, OutputPolicyDocument
from sluicegate.policies.output.policy import OutputPolicy
from sluicegate.policies.output.review import review
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle

VALUE: Final = "q1Zr7LmVx9TbK2wYc8HdN4sPf6GjU3eA"
GITHUB_TOKEN: Final = f"ghp_{VALUE}b5Xo"
RULES: Final = 'rules: [{ id: all, match: { topics: ["*"] }, decision: allow }]'
POLICY: Final = compile_bundle(parse_bundle({"rules.yaml": RULES}))
NAMES: Final = (
    "csrf_token X-CSRF-TOKEN csrfmiddlewaretoken authenticity_token __RequestVerificationToken antiForgeryToken "
    "form_token validation_token verificationToken confirmation_token delete_confirmation_token upload_token LockToken "
    "ChangeToken ClientRequestToken deltaToken scroll_token NextToken nextPageToken resume_token"
).split()


def receive(output: Any, audience: AudienceKind = "agent", policy: OutputPolicy = POLICY.output_policy) -> str:
    """Return the JSON that the reader of an output receives, or an empty string if the output is held."""
    result = review(json.dumps(output).encode(), topic="job.web.read", audience=audience, tenant=None, policy=policy)
    return (result.document or b"").decode()


def write_forms(name: str, value: str) -> list[Any]:
    """Return outputs that have the value under this name, each in another format."""
    return [
        {name: value},
        json.dumps({"body": json.dumps({name: value, "page": 2})}),
        {"fields": [{"name": name, "type": "hidden", "value": value}]},
        f"form:\n  {name}: {value}\n  step: 2",
        f"<Result><{name}>{value}</{name}></Result>",
        f'<meta name="{name}" content="{value}">',
        f'<form action="/login"><input type="hidden" name="{name}" value="{value}"><input type="password"></form>',
        f'<head data-user="ann" data-{name}="{value}">',
        f'Call again with {name}="{value}" to proceed.',
    ]


@pytest.mark.parametrize("name", NAMES)
def test_an_agent_receives_a_call_token_unchanged(name: str) -> None:
    """The format of the output makes no difference."""
    for output in write_forms(name, VALUE):
        assert receive(output) == json.dumps(output)


@pytest.mark.parametrize(
    "output",
    [
        f'<input type="hidden" name="_token" value="{VALUE}">',
        f'<input type="hidden" name="_csrf" value="{VALUE}"><input type="password" name="password">',
        f'- link "Log out" [ref=e7]:\n  - /url: /logout?requesttoken={VALUE}%3D%3A{VALUE}%3D',
        f"The form is valid.\nValidation token: {VALUE}",
        f"Idempotency key: {VALUE}",
    ],
)
def test_an_agent_receives_the_call_tokens_of_pages_and_messages(output: str) -> None:
    """Their names may be short, or consist of separate words."""
    assert receive(output) == json.dumps(output)


def test_a_credential_beside_a_call_token_is_redacted() -> None:
    """The call token stays."""
    output = {"csrf_token": VALUE, "session_token": VALUE[::-1]}
    assert json.loads(receive(output)) == {"csrf_token": VALUE, "session_token": "[REDACTED]"}


@pytest.mark.parametrize(
    "name",
    "access_token refresh_token session_token api_token reset_token login_token client_token token csrf_secret "
    "csrf_token_secret slack_verification_token email_confirmation_token webhook.validation_token UPLOAD_TOKEN".split(),
)
def test_other_tokens_stay_credentials(name: str) -> None:
    """Only the names of call tokens are exempt."""
    for output in write_forms(name, VALUE):
        assert VALUE not in receive([output, {"csrf_token": VALUE[::-1]}])


@pytest.mark.parametrize("name", ["csrf_token", "next_page_token"])
def test_a_known_format_is_redacted_under_the_name_of_a_call_token(name: str) -> None:
    """This also applies if the credential is encoded."""
    for value in (GITHUB_TOKEN, base64.b64encode(GITHUB_TOKEN.encode()).decode()):
        for output in write_forms(name, value):
            assert value not in receive(output)


@pytest.mark.parametrize(
    "output",
    [
        f"PORT=80\nCSRF_TOKEN={VALUE}",
        f"PORT=80\nVERIFICATION_TOKEN={VALUE}",
        f"port=80\nverification_token={VALUE}",
        f'const validationToken = "{VALUE}";',
        f"report --upload-token={VALUE}",
        f"webhook:\n  path: /events\n  verification_token: {VALUE}",
        {"slack": {"verification_token": VALUE}},
        f"Please change token: {VALUE}",
        f"Your login verification token: {VALUE}",
        f"https://shop.test/users/confirmation?confirmation_token={VALUE}",
        {"secrets": {"csrf_token": VALUE}},
        {"name": "csrf_token", "value": VALUE, "sensitive": True},
        f"kind: Secret\ndata:\n  csrf_token: {VALUE}",
        f'<input type="password" name="csrf_token" value="{VALUE}">',
        f"Cookie: XSRF-TOKEN={VALUE[::-1]}; session={VALUE}",
    ],
)
def test_the_context_can_show_that_a_token_is_a_credential(output: Any) -> None:
    """Settings, login links and values that are marked as secret stay protected."""
    assert VALUE not in receive(output)


@pytest.mark.parametrize("audience", ["customer", "internal"])
def test_other_audiences_receive_no_call_token(audience: AudienceKind) -> None:
    """People make no next call."""
    assert VALUE not in receive({"csrf_token": VALUE}, audience)


def test_a_call_token_is_not_quoted() -> None:
    """Reports, permits and policy files are stored and shown to people."""
    assert POLICY.has_secret({"csrf_token": VALUE})


def test_a_custom_detector_still_finds_a_call_token() -> None:
    """The detector's pattern may contain the token's name."""
    detector = {"id": "form", "class": "credential", "pattern": r"csrf_token: (\w+)"}
    policy = OutputPolicy(OutputPolicyDocument.model_validate({"default": {}, "detectors": [detector]}))
    assert receive(f"csrf_token: {VALUE}", policy=policy) == '"csrf_token: [REDACTED]"'
