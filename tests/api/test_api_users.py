"""The agent API keeps the end users of one agent apart, and joins only calls that the gate would judge alike."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import jwt
import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from sluicegate.admin.oidc_provider import KeySet, OidcProvider
from sluicegate.admin.tokens import TokenChange
from sluicegate.api import callers
from sluicegate.api.app import make_app
from sluicegate.api.end_users import find_oidc_user
from sluicegate.coding_agents.endpoints import OPERATIONS
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.events import Closed, Decision, GrantWithdrawn, Intent, TokenChanged
from sluicegate.schemas.ids import token_sha256
from tests.support.worlds.api_world import ApiWorld, serve_in_memory
from tests.support.worlds.user_world import ANN, BOB, BUNDLE, sign_user
from tests.support.worlds.world import OPERATOR, policy_files

ISSUER = "https://login.example.com"
PROVIDER_KEY = ec.generate_private_key(ec.SECP256R1())
ACTIONS = """actions:
- {topics: [job.own.read, job.coding.read], run_by: agent, risk_tags: [read]}
- {topics: [job.own.mail], run_by: agent, request_from: [adapter], targets: {to: email}}
- {topics: [job.bank.pay]}"""
PAY: dict[str, Any] = {"topic": "job.bank.pay", "payload": {"what": "my fee"}, "correlation_id": "room"}
MCP_HEADERS = {"Accept": "application/json, text/event-stream", "MCP-Protocol-Version": "2025-11-25"}


class Site:
    """One agent API. The tokens `ann` and `bob` are those users', and the token `token` has no user."""

    def __init__(self, world: ApiWorld, runner: asyncio.Runner) -> None:
        self.world, self._runner = world, runner
        transport = httpx2.ASGITransport(make_app(world.api, OPERATIONS))
        self._http = httpx2.AsyncClient(transport=transport, base_url="http://api")
        self._open_calls: list[asyncio.Task[Any]] = []
        for user in ("ann", "bob"):
            self.replace_token(user, user)

    def replace_token(self, token: str, user: str) -> None:
        scope, digest = "agent:deployer", token_sha256(token)
        event = TokenChanged(command_id=token, scope=scope, token_sha256=digest, by=OPERATOR.key_id, user=user)
        self.world.signed(OPERATOR, "control.commands", scope, event)

    def send(self, token: str, method: str, path: str, **body: Any) -> Any:
        headers = {"Authorization": f"Bearer {token}"}
        return self._runner.run(self._http.request(method, f"/v1/{path}", json=body, headers=headers)).json()

    def submit(self, token: str, **fields: Any) -> Any:
        return self.send(token, "POST", "jobs", **PAY | fields, wait_sec=0)

    def _post_mcp(self, token: str, header: str, **message: Any) -> Any:
        headers = MCP_HEADERS | {"Authorization": f"Bearer {token}", "Sluicegate-Conversation": header}
        return self._http.post("/mcp", json={"jsonrpc": "2.0", **message}, headers=headers)

    def _await_next(self, cls: type, count: int) -> Any:
        async def poll() -> None:
            for _ in range(6_000):
                with self.world.writing:
                    if len(self.world.events("job.decisions", cls)) > count:
                        return
                await asyncio.wait(self._open_calls[-1:], timeout=0.01)

        self._runner.run(poll())
        return self.world.events("job.decisions", cls)[count]

    def open_call(self, token: str, header: str = "", meta: str = "") -> Any:
        """Make a call at `/mcp` that has the JSON-RPC id 1 and stays open. Return its decision."""
        count = len(self.world.events("job.decisions", Decision))
        params = {"name": "bank_pay", "arguments": {}, "_meta": {"sluicegate/conversation": meta}}
        call = self._post_mcp(token, header, id=1, method="tools/call", params=params)
        self._open_calls.append(self._runner.get_loop().create_task(call))
        return self._await_next(Decision, count)

    def cancel(self, token: str, header: str = "", meta: str = "") -> None:
        params = {"requestId": 1, "_meta": {"sluicegate/conversation": meta}}
        self._runner.run(self._post_mcp(token, header, method="notifications/cancelled", params=params))

    def await_cancellation(self) -> list[bool]:
        """Wait until a job has ended, and return for each call at `/mcp` whether it has been answered."""
        self._await_next(Closed, 0)
        self._runner.run(asyncio.wait(self._open_calls, timeout=30, return_when=asyncio.FIRST_COMPLETED))
        return [call.done() for call in self._open_calls]


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    agents = yaml.safe_load(policy_files()["agents.yaml"])
    agents["oidc"] = {"issuer": ISSUER, "subject_claim": "azp", "audience": "gate"}
    agents["agents"][0]["subjects"] = ["chat-app"]
    key = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(PROVIDER_KEY.public_key())) | {"kid": "1", "alg": "ES256"}
    monkeypatch.setattr(OidcProvider, "fetch_keys", lambda *_: KeySet([key]))
    monkeypatch.setattr(callers, "resolve_api_url", lambda _: "http://api")
    monkeypatch.setattr("sluicegate.api.jobs.agent_jobs.INDEX_LAG_SEC_MAX", 0.0)  # this index never lags
    with serve_in_memory(tmp_path, monkeypatch) as world, asyncio.Runner() as runner:
        files = {"actions.yaml": ACTIONS, "bundle.yaml": BUNDLE, "agents.yaml": json.dumps(agents)}
        world.activate(policy_files(**files))
        yield Site(world, runner)


def log_in(user: str) -> str:
    now = int(time.time())
    claims = {"iss": ISSUER, "aud": "gate", "azp": "chat-app", "sub": user, "iat": now - 5, "exp": now + 600}
    return jwt.encode(claims, PROVIDER_KEY, "ES256", {"kid": "1"})


def test_an_authenticated_user_wins_and_each_user_has_their_own_job(site: Site) -> None:
    """All of these callers claim to be Ann, and make the same call in the same conversation."""
    for token in ("ann", "bob", log_in("cleo"), "token"):
        site.submit(token, on_behalf_of="ann")
    site.submit("token", on_behalf_of="ann", session={"signed_request": sign_user("dan")})
    users = [get_user(decision) for decision in site.world.events("job.decisions", Decision)]
    assert users == [ANN, BOB, EndUser("cleo", "token"), EndUser("ann"), EndUser("dan", "front_end")]
    assert site.world.verify().faults == []


@pytest.mark.parametrize(("token", "claims"), [("token", {"exp": 1}), ("token", {"sub": "hall"}), ("bob", {})])
def test_a_signed_user_that_does_not_hold_is_refused(site: Site, token: str, claims: Any) -> None:
    """The job must not silently become that of somebody else."""
    assert site.submit(token, session={"signed_request": sign_user("ann", **claims)})["code"] == "invalid_request"


@pytest.mark.parametrize("other", ["bob", "token"])
def test_no_other_token_reaches_a_users_job(site: Site, other: str) -> None:
    """Knowing the ids of the job and of its conversation does not help."""
    job_id = site.submit("ann")["job_id"]
    attempts: list[tuple[str, str, dict[str, Any]]] = [
        ("GET", "?wait_sec=0", {}),
        ("DELETE", "", {}),
        ("POST", "/start", {"wait_sec": 0}),
        ("POST", "/cancel", {"claim": "c"}),
        ("POST", "/output", {"output": 1}),
        ("POST", "/answer", {"answer": "yes"}),
        ("POST", "/facts", {"lookup_id": "l", "facts": {}}),
        ("POST", "/confirm", {"answer": "confirmed"}),
    ]
    for method, suffix, body in attempts:
        assert site.send(other, method, f"jobs/{job_id}{suffix}", **body).get("code") == "unknown_job", suffix
    assert site.submit(other, job_id=job_id, on_behalf_of="ann", claim="c")["code"] == "id_reused"
    assert site.send(other, "POST", "conversations/end", correlation_id="room", on_behalf_of="ann") == {"withdrawn": []}
    assert site.send("ann", "POST", "conversations/end", correlation_id="room") == {"withdrawn": [job_id]}


@pytest.mark.parametrize("owner", [{"session": {"signed_request": sign_user("ann")}}, {"on_behalf_of": "bob"}, {}])
def test_a_signed_request_reaches_no_job_of_another_user(site: Site, owner: dict[str, Any]) -> None:
    """All share one token. A claimed Bob is not the signed Bob, and a call without a signed request is the program."""
    job_id, bob = site.submit("token", **owner)["job_id"], {"signed_request": sign_user("bob")}
    assert site.send("token", "POST", f"jobs/{job_id}/start", wait_sec=0, session=bob).get("code") == "unknown_job"
    for claim in ({}, {"claim": "c"}):
        assert site.submit("token", job_id=job_id, session=bob, **claim).get("code") == "id_reused"
    assert site.send("token", "POST", "calls", **PAY, session=bob)["job_id"] != job_id
    assert site.send("token", "POST", f"jobs/{job_id}/start", wait_sec=0)["state"] == "waiting"


def test_a_start_needs_a_real_signature_but_not_a_current_one(site: Site) -> None:
    """A run may be resumed after its signed request has expired. Bob must not get by with a forged one."""
    path = f"jobs/{site.submit('token', session={'signed_request': sign_user('ann')})['job_id']}/start"
    expired, forged = sign_user("ann", exp=1), sign_user("ann", ed25519.Ed25519PrivateKey.generate())
    answers = [
        site.send("token", "POST", path, wait_sec=0, session={"signed_request": one}) for one in (expired, forged)
    ]
    assert (answers[0].get("state"), answers[1].get("code")) == ("waiting", "invalid_request")


@pytest.mark.parametrize("token", ["undefined", sign_user("bob")[:60], sign_user(None)], ids=["junk", "cut", "visitor"])
def test_a_signed_request_without_a_user_reaches_no_signed_users_job(site: Site, token: str) -> None:
    """Only a call without any signed request comes from the program itself. A visitor can resume their own job."""
    session = {"signed_request": token}
    anns, own = (site.submit("token", session=one)["job_id"] for one in ({"signed_request": sign_user("ann")}, session))
    for suffix, body in (("start", {"wait_sec": 0}), ("facts", {"lookup_id": "l", "facts": {}})):
        assert site.send("token", "POST", f"jobs/{anns}/{suffix}", session=session, **body).get("code") == "unknown_job"
    assert site.send("token", "POST", f"jobs/{own}/start", wait_sec=0, session=session)["state"] == "waiting"


def test_a_renewed_token_keeps_its_jobs_and_its_conversation(site: Site) -> None:
    """Replacing Ann's token leaves Bob's valid."""
    found = site.send("ann", "POST", "calls", **PAY | {"correlation_id": None})
    site.submit("ann", job_id=found["job_id"], correlation_id=found["correlation_id"])
    site.replace_token("renewed", "ann")
    assert site.send("renewed", "POST", "calls", **PAY | {"correlation_id": None}) == found | {"exists": True}
    assert [site.send(token, "GET", "tools").get("code") for token in ("ann", "bob")] == ["wrong_token", None]


def test_a_token_keeps_its_user_while_it_waits_for_kafka() -> None:
    """Otherwise it would become a token without a user."""
    change = TokenChange("0" * 64, user="ann")
    assert TokenChange.parse(change.to_line().rstrip("\n")) == change


@pytest.mark.parametrize(
    "terms", [{"risk_tags": ["risky"]}, {"confidence": 0.1}, {"question": "Sure?"}, {"on_behalf_of": "ken"}]
)
def test_calls_with_other_terms_do_not_join(site: Site, terms: dict[str, Any]) -> None:
    """That also holds for a caller that leaves the terms out when it asks for the job's id."""
    plain, other, again = (site.submit("token", **fields)["job_id"] for fields in ({}, terms, terms))
    assert plain != other == again == site.send("token", "POST", "calls", **PAY, **terms)["job_id"]
    assert site.submit("token", job_id=plain, claim="c", **terms)["code"] == "id_reused"


def test_a_users_words_are_not_added_to_another_users_call(site: Site) -> None:
    """They would make a recipient known that only Ann has named."""
    site.submit("ann", topic="job.own.mail", job_id="first", session={"request": "Write to eve@example.com"})
    for token in ("ann", "bob"):
        site.submit(token, topic="job.own.mail", job_id=token)
    assert [intent.session is not None for intent in site.world.events("job.intents", Intent)] == [True, True, False]


def test_the_hooks_of_two_users_do_not_meet_in_a_session(site: Site) -> None:
    """Each call is permitted, and the end of Bob's session leaves Ann's job running."""
    use = {"session_id": "s", "cwd": "/p", "tool_name": "Read", "tool_use_id": "u", "tool_input": {"file_path": "a"}}
    for token in ("ann", "bob"):
        assert site.send(token, "POST", "hooks/claude-code/PreToolUse", **use) == {"continue": True}
    site.send("bob", "POST", "hooks/claude-code/SessionEnd", session_id="s")
    assert [get_user(closed) for closed in site.world.events("job.decisions", Closed)] == [BOB]


def test_oidc_users_at_mcp_share_no_conversation_and_no_cancellation(site: Site) -> None:
    """Both log in through one application, and their clients use the same JSON-RPC id."""
    first, second = (site.open_call(log_in(user)) for user in ("ann", "bob"))
    assert first.correlation_id != second.correlation_id
    site.cancel(log_in("ann"))
    assert site.await_cancellation() == [True, False]


@pytest.mark.parametrize("place", ["header", "meta"])
def test_a_cancellation_at_mcp_reaches_only_its_conversation(site: Site, place: str) -> None:
    """One that could mean either conversation cancels nothing."""
    for name in ("room", "hall"):
        site.open_call("token", **{place: name})
    site.cancel("token")
    site.cancel("token", **{place: "room"})
    assert site.await_cancellation() == [True, False]


@pytest.mark.parametrize(
    "claims",
    [
        {"sub": "app", "client_id": "app"},
        {"sub": "app@clients", "azp": "app"},
        {"sub": "7", "oid": "7", "tid": "t", "azp": "app"},
        {"sub": "7", "client_id": "App", "preferred_username": "service-account-app"},
    ],
)
def test_a_programs_own_oidc_token_has_no_user(claims: dict[str, str]) -> None:
    """Otherwise all the users that the program names would become one."""
    assert find_oidc_user(claims, "deployer") == ""


def test_a_job_that_may_have_run_is_not_called_unknown_without_a_warning(site: Site) -> None:
    """Its records were lost, or it still waits for the gate. Either way, a new id could run it twice."""
    site.submit("token", job_id="waiting")
    site.world.command("records_lost", "everything", jobs=["job:deployer/lost", "job:deployer/waiting"])
    for job_id, warning in (("lost", "may have run"), ("waiting", "may have run"), ("other", "may still run")):
        assert warning in str(site.send("token", "GET", f"jobs/{job_id}?wait_sec=0"))


def publish_workflows(site: Site, first_rule: str = "") -> None:
    flow = "{name: %s, trigger: %s, agents: [%s], steps: {pay: {type: action, topic: job.bank.pay}}}"
    flows = {f"{name}.yaml": flow % (name, name, agent) for name, agent in (("fee", "deployer"), ("wage", "other"))}
    rules = f"rules: [{first_rule} {{id: all, match: {{topics: ['job.*']}}, decision: allow}}]"
    site.world.activate(policy_files(**flows, **{"actions.yaml": ACTIONS, "safety-policy.yaml": rules}))


def test_a_workflow_is_a_tool_of_the_agents_that_may_start_it(site: Site) -> None:
    """The list of tools has it without an entry in `actions.yaml`."""
    publish_workflows(site)
    tools = [tool for tool in site.send("ann", "GET", "tools")["tools"] if "workflow" in tool["topic"]]
    assert [(tool["name"], tool["run_by"]) for tool in tools] == [("workflow_fee", "worker")]
    assert site.submit("ann", topic="job.workflow.wage")["state"] == "denied"


def test_a_workflows_run_belongs_to_the_user_who_called_it(site: Site) -> None:
    """Its steps have that user and conversation, a retry joins it, and another user neither sees nor cancels it."""
    publish_workflows(site)
    anns, again, bobs = (site.submit(user, topic="job.workflow.fee")["job_id"] for user in ("ann", "ann", "bob"))
    steps = [one for one in site.world.events("job.decisions", Decision) if one.agent_id == "workflow/fee"]
    assert anns == again != bobs
    assert [(get_user(step), step.correlation_id) for step in steps] == [(ANN, "room"), (BOB, "room")]
    for method, path in (("GET", f"jobs/{anns}"), ("POST", f"jobs/{anns}/cancel")):
        assert "state" not in site.send("bob", method, path)
    assert not site.world.events("workflow.replies", GrantWithdrawn)

    site.world.start(grant := site.world.grants(steps[0].job_id)[0])
    site.world.finish(grant, b'{"fee":3}')
    site.world.advance(3_600)  # the result of a workflow stays available for a retry, because it may come late
    site.world.follow()
    retried = site.submit("ann", topic="job.workflow.fee")
    assert (retried["job_id"], retried["output"]) == (anns, {"fee": 3})


def test_the_model_gets_the_message_of_the_rule_that_has_denied_a_step(site: Site) -> None:
    """It is not also told to check before it tries again."""
    publish_workflows(site, "{match: {topics: [job.bank.pay]}, decision: deny, message: Only your own fees.},")
    job_id = site.submit("ann", topic="job.workflow.fee")["job_id"]
    site.world.follow()
    status = site.send("ann", "GET", f"jobs/{job_id}?wait_sec=0")
    assert 'You may tell the user: "Only your own fees."' in status["output"]["error"]["message"]
    assert (status["state"], "before you try again" in status["message"]) == ("failed", False)
