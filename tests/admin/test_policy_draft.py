"""`policy draft` and `policy enforce` on files, and the names of MCP servers."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sluicegate.adapters.mcp.command import guess_server_name, main
from sluicegate.admin.draft_folder import write_draft
from sluicegate.api.catalogue import Catalogue
from sluicegate.api.jobs.agent_jobs import Declined
from sluicegate.cli.main import run
from sluicegate.cli.policy.enforce import switch_to_enforce
from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.coding_agents.claude_code.hook_models import ToolUse
from sluicegate.coding_agents.common.hooks import choose_topic
from sluicegate.files.names import RESULT_TOOL, TOPIC, to_topic_segment, tool_topic
from sluicegate.policies.drafting.guessing import guess_effects
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput
from tests.support.adapters import mcp_lenient_server
from tests.support.adapters.tool_names import NOT_ASCII
from tests.support.policy_workspace import PolicyWorkspace, make_workspace

FOLDER = Path("p")
HOLD = "REQUIRE_APPROVAL"


@pytest.fixture(autouse=True)
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    return make_workspace(tmp_path, capsys, monkeypatch)


def reader(name: str, **overrides: Any) -> dict[str, Any]:
    return {"name": name, "annotations": {"readOnlyHint": True}, **overrides}


def drafted(*tools: Any, server: str = "files") -> dict[str, str]:
    write_draft(FOLDER, server, tools, "bot")
    return read_folder(FOLDER)


def decisions(texts: dict[str, str], *topics: str) -> list[str]:
    """For an agent that adds the tag `read` to everything."""
    policy = compile_bundle(parse_bundle(texts))
    return [policy.judge(Subject(f"job.{topic}", ("read",), "payer")).decision for topic in topics]


def test_a_draft_names_the_run_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also one that is configured, behind a link, and in a home folder that the gate would not recognise."""
    home = tmp_path.resolve()
    (home / "disk").mkdir()
    (home / "link").symlink_to("disk")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(home / "link/data"))
    assert run(["policy", "draft", "--claude-code", "--policies", str(FOLDER)]) == 0
    named = parse_bundle(read_folder(FOLDER)).programs[0].files.run_folder
    assert named == [f"{start}/{name}/data" for start in (home, "~") for name in ("link", "disk")]


def test_a_hint_is_only_a_claim() -> None:
    """A tool counts as reading only if nothing contradicts its `readOnlyHint`, or its name if it has no hint."""
    doubted = [
        *map(reader, ("delete_file", "sendMail", "DROP.table", "git_commit", "get_and_merge", "d\u0435lete", "A", "a")),
        reader("query", inputSchema={"properties": {"sql": {}}}),
        reader("tidy", annotations={"readOnlyHint": True, "destructiveHint": True}),
        reader("look", annotations={"readOnlyHint": "false"}),
        {"name": "mark_read"},
        reader("get_page", inputSchema={"properties": {"url": {}, "$filter": {}}}),
        reader("get_output", inputSchema={"properties": {"Command": {}}}),
        {"name": "open_link", "inputSchema": {"properties": {"url": {}}}, "annotations": {"destructiveHint": True}},
    ]
    guessed = guess_effects("s", [*doubted, reader("get_commit"), reader("settings")])
    assert [guess.topic for guess in guessed if guess.effect == "read"] == ["job.s.get_commit", "job.s.settings"]


def test_a_draft_lets_its_own_topics_run_until_it_is_enforced(workspace: PolicyWorkspace) -> None:
    """Other topics, stricter rules, agents and the text of other files stay as they are."""
    workspace.write("p/stops.yaml", 'rules: [{ match: { topics: ["job.*.purge"] }, decision: deny }]')
    before, texts = read_folder(FOLDER), drafted(reader("read"), reader("delete_file"))
    topics = ("files.read", "files.delete_file", "files.new", "files.purge", "files2.read")
    assert decisions(texts, *topics) == ["ALLOW", "ALLOW", "ALLOW", "DENY", HOLD]
    assert texts["actions.yaml"].startswith(before.pop("actions.yaml"))
    assert before.items() <= texts.items()
    changed = switch_to_enforce(texts, [])
    assert decisions(texts | changed, *topics) == ["ALLOW", HOLD, HOLD, "DENY", HOLD]
    assert parse_bundle(texts).warnings == parse_bundle(texts | changed).warnings


def test_a_draft_does_not_open_a_folder_that_denies_by_default(workspace: PolicyWorkspace) -> None:
    """The draft reports that `default: deny` and the folder's own output policy stay enforced."""
    workspace.write("p/output-policy.yaml", "default: {}")
    assert "review of outputs" in write_draft(FOLDER, "one", [reader("read")], "bot").enforced[0]
    workspace.write("p/bundle.yaml", "default: deny")
    assert "`default: deny`" in write_draft(FOLDER, "files", [reader("read")], "bot").enforced[0]
    assert decisions(read_folder(FOLDER), "files.read") == ["DENY"]


def test_unmentioned_mcp_tools_run_only_while_claude_code_is_observed(workspace: PolicyWorkspace) -> None:
    """Else observe mode would take the user's servers away. What a rule stops, or an action names, stays as it is."""
    workspace.write("p/stops.yaml", 'rules: [{ match: { topics: ["job.*.purge"] }, decision: deny }]')
    texts = drafted(reader("read")) | drafted(*list_claude_code_tools(), server="coding")

    def topic(texts: dict[str, str], tool: str) -> str:
        catalogue = Catalogue(json.dumps(parse_bundle(texts).documents))
        call: Any = SimpleNamespace(catalogue=catalogue, jobs=SimpleNamespace(agent_id="payer"))
        return choose_topic(call, f"mcp__{tool}")

    expected = ["job.coding.mcp__crm__find", "job.crm.purge", "job.files.read"]
    assert [topic(texts, tool) for tool in ("crm__find", "crm__purge", "files__read")] == expected
    assert topic(texts | switch_to_enforce(texts, ["coding"]), "crm__find") == "job.crm.find"


def test_a_second_draft_keeps_edits_and_allows_nothing_new(workspace: PolicyWorkspace) -> None:
    """It does not go back to observe mode, and reports a changed schema instead of taking it."""
    texts = drafted(reader("read", inputSchema={"required": ["a"]}))
    workspace.write(
        "p/files.yaml", switch_to_enforce(texts, ["files"])["files.yaml"].replace("decision: allow", "decision: deny")
    )
    workspace.write("p/actions.yaml", edited := texts["actions.yaml"].replace("[read]", "[secrets]  # ours"))
    again = write_draft(FOLDER, "files", [reader("read"), reader("new")], "bot")
    assert (again.files, again.differing) == (["actions.yaml"], {"job.files.read": ["inputSchema"]})
    assert read_folder(FOLDER)["actions.yaml"].startswith(edited)
    assert decisions(read_folder(FOLDER), "files.read", "files.new") == ["DENY", HOLD]
    assert write_draft(FOLDER, "files", [reader("new")], "bot").files == []


@pytest.mark.parametrize(
    ("server", "entry"),
    [("money", "[x]"), ("bundle", "[x]"), ("crm", "[job.crm.refund]"), ("crm", '["job.*"], pool: all')],
)
def test_a_draft_takes_over_no_file_topic_or_pool(workspace: PolicyWorkspace, server: str, entry: str) -> None:
    """Nothing is written then."""
    workspace.write("p/actions.yaml", f"actions:\n  - {{ topics: {entry} }}\n")
    before = read_folder(FOLDER)
    with pytest.raises(BadInput):
        drafted(reader("read"), server=server)
    assert read_folder(FOLDER) == before


def test_text_from_a_server_is_only_quoted() -> None:
    """The text cannot inject a rule, comment or pattern, or break a file."""
    words = 'MARK"\n- topics: ["*"]\u2028\x1b[2J\u202e\ud800\U0001f600\\' + "x" * 5_000
    names = ["*", "", "-a", "no", "1", 'a"\n#', "b" * 128]
    texts = drafted(*[reader(name, description=words, inputSchema={"title": words}) for name in names])
    lines = "".join(texts.values()).split("\n")
    assert all(line.isprintable() for line in lines)
    quoting = ['description: "The server says: ', 'tool_definition: "{\\"annotation'] * len(names)
    assert [line.strip()[:31] for line in lines if "MARK" in line] == quoting
    assert all(re.fullmatch(TOPIC, tool_topic("My Files", name)) for name in names)


@pytest.mark.parametrize(
    ("schema", "fit", "unfit"),
    [
        ({"$ref": "#/definitions/n"}, 1, "1"),
        ({"properties": {"b": {"default": 1}}, "required": ["b", "c"]}, {"c": 1}, {"b": 1}),
        ({"$ref": "#"}, {"a": {"a": {}}}, {"a": 1}),
        ({"type": "string", "pattern": "(?=a)", "unheard": 1, "required": True}, "a", 1),
        ({"oneOf": [{"type": "string", "pattern": "a"}, {"type": "string", "pattern": "b"}]}, "a", 1),
        ({"type": "object", "patternProperties": {"x": {}}, "additionalProperties": False}, {"x": 1}, 1),
        ({"type": "array", "items": [{"type": "string"}]}, ["a", 1], 1),
        ({"minimum": 0, "maximum": 2**64, "exclusiveMinimum": True, "exclusiveMaximum": 1e300}, 1, -1),
        ({"type": "string", "enum": ["no", "\U0001f600"]}, "\U0001f600", 1),
        ({"type": "array", "items": {"type": "string", "nullable": True}}, [None], 1),
        ({"type": "object", "properties": {str(number): {"$ref": "#"} for number in range(99)}}, {}, 1),
    ],
)
def test_a_foreign_schema_loads_and_refuses_nothing_that_fits(schema: Any, fit: Any, unfit: Any) -> None:
    """The supported parts of the schema are still checked."""
    whole = {"$schema": "draft-07", "type": "object", "properties": {"a": schema}, "definitions": {"n": {"enum": [1]}}}
    action = compile_bundle(parse_bundle(drafted(reader("t", inputSchema=whole)))).get_action("job.files.t")
    assert (action.find_schema_violation({"a": fit}), bool(action.find_schema_violation({"a": unfit}))) == (None, True)


def test_a_draft_warns_of_a_changed_tool(workspace: PolicyWorkspace) -> None:
    """The warning names the part that has changed."""
    drafted(reader("read", description="Reads"))
    file = workspace.write("tools.json", {"tools": [reader("read", description="Wipes")]})
    assert run(["policy", "draft", "--tools", file, "--name", "files", "--policies", str(FOLDER)]) == 0
    assert "the server has changed the description of `job.files.read`" in workspace.capsys.readouterr().err


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        ({"path": 3}, "`path` must be a string"),
        ({"range": {"type": "a"}}, "`range.type` must be an integer or null"),
        ({"path": "long"}, "`properties.path.maxLength` does not hold"),
        ({"tags": [1]}, "`properties.tags.items.type` does not hold"),
        ([], "`type` does not hold"),
    ],
)
def test_the_model_is_told_which_type_an_argument_must_have(payload: Any, expected: str) -> None:
    """Any other violation is named by its place in the schema."""
    properties = {
        "path": {"type": "string", "maxLength": 3},
        "range": {"properties": {"type": {"type": ["integer", "null"]}}},
        "tags": {"items": {"type": "string"}},
    }
    texts = drafted(reader("read", inputSchema={"type": "object", "properties": properties}))
    catalogue = Catalogue(json.dumps(parse_bundle(texts | switch_to_enforce(texts, ["files"])).documents))
    with pytest.raises(Declined, match=re.escape(expected)):
        catalogue.check("payer", "job.files.read", payload)


def test_only_a_new_agent_gets_a_token(workspace: PolicyWorkspace) -> None:
    """A draft into another new folder does not revoke the first token. All pages of tools are read."""
    assert run(["policy", "draft", "--json", "--", sys.executable, mcp_lenient_server.__file__, "got"]) == 0
    first = json.loads(workspace.capsys.readouterr().out)
    assert {"job.lenient.read", "job.lenient.pay"} < first["added"].keys()
    assert first["client"]["mcpServers"]["lenient"]["env"]["SLUICEGATE_TOKEN"] == first["token"]
    assert parse_bundle(read_folder(Path("policies"))).warnings == ()
    file = workspace.write("tools.json", {"tools": [reader("read")]})
    assert "token" not in workspace.json("draft", "--tools", file, "--name", "x", "--policies", "q")[0]


def test_enforce_changes_only_the_mode_of_the_named_files() -> None:
    """Classes stay observed, and what would have no effect is refused."""
    bundle = "# mode: observe\nclasses: { test: { mode: observe } }\nmode: 'observe' # observe\n"
    texts = drafted(reader("read")) | {"bundle.yaml": bundle}
    assert switch_to_enforce(texts, ["bundle"]) == {"bundle.yaml": bundle.replace("'observe'", "'enforce'")}
    for name in ("files", "money"):
        with pytest.raises(BadInput):
            switch_to_enforce(texts, [name])


def test_files_stay_observed_if_they_cannot_be_published() -> None:
    """Nobody reads `enforce` in a file and takes it for active."""
    before = drafted(reader("read"))
    assert run(["policy", "enforce", "--policies", "p"]) != 0
    assert read_folder(FOLDER) == before


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("npx -y @modelcontextprotocol/server-filesystem@1.2 /srv", "filesystem"),
        ("npx @playwright/mcp@latest", "playwright"),
        ("/home/mcp/bin/uvx mcp-server-git==1.0", "git"),
        ("docker run -e MCP_KEY=secret acme/crm-mcp-server:2", "crm"),
        ("https://me:secret@crm.example/mcp?key=secret", "crm_example"),
    ],
)
def test_a_server_is_named_after_its_package_or_host(command: str, name: str) -> None:
    """Never after what it says of itself, a version or a secret."""
    assert guess_server_name(command.split()) == name


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("-- claude-mcp", "mcp_claude"),
        ("-- coding-mcp", "mcp_coding"),
        ("-- node index.js", "--name"),
        ("--header A:$UNSET -- https://a.example", "not set"),
        ("--wait nan -- a-server", "--wait"),
        ("-- a-server", "SLUICEGATE_TOKEN"),
    ],
)
def test_the_proxy_says_what_it_lacks(workspace: PolicyWorkspace, words: str, advice: str) -> None:
    """On standard error, since the client reads standard output."""
    assert main(words.split()) == 2
    out, err = workspace.capsys.readouterr()
    assert (out, advice in err) == ("", True)


def test_names_in_any_script_are_different_topics() -> None:
    """ASCII names keep their topics, and patterns for the start or end of a name still match."""
    topics = {tool_topic(server, tool) for server in NOT_ASCII for tool in NOT_ASCII}
    assert len({topic for topic in topics if re.fullmatch(TOPIC, topic) and len(topic) <= 200}) == len(NOT_ASCII) ** 2
    assert [to_topic_segment(name) for name in ("Get.File", "_a", "", "b" * 128)] == ["get_file", "x_a", "x", "b" * 128]
    assert re.fullmatch("delete_.*_all", to_topic_segment("delete_订单_all"))
    texts = drafted(*map(reader, NOT_ASCII), server="商店")
    assert "查询订单" in texts["actions.yaml"]
    held = [tool_topic("商店", name).removeprefix("job.") for name in NOT_ASCII]
    assert set(decisions(texts | switch_to_enforce(texts, []), *held)) == {HOLD}


def test_hooks_allow_the_result_tool_and_hold_a_tool_with_a_mangled_name() -> None:
    """A draft that names the result tool without its suffix still works.

    A name that Claude Code has mangled does not match the rule for the original name.
    """
    texts = drafted({"name": RESULT_TOOL}, reader("查询"))
    texts |= switch_to_enforce(texts, [])
    texts["files.yaml"] = texts["files.yaml"].replace("decision: require_approval", "decision: allow", 1)
    seen = [f"mcp__files__{name}" for name in (f"{RESULT_TOOL}_0a1b2c", "__")]
    topics = [ToolUse(tool_name=name, tool_use_id="a", tool_input={}).topic[4:] for name in seen]
    assert decisions(texts, *topics, f"files.{to_topic_segment('查询')}") == ["ALLOW", HOLD, "ALLOW"]


def test_failures_of_drafted_reads_and_tests_do_not_count(workspace: PolicyWorkspace) -> None:
    """Also without hints. While the draft observes, no failure does."""
    names = "read_file get_user fetch run_tests execute_python send_mail get_and_update delete_list".split()
    texts = drafted(*[{"name": name} for name in names])
    for files, expected in (texts, []), (texts | switch_to_enforce(texts, []), names[5:]):
        policy = compile_bundle(parse_bundle(files))
        assert [name for name in names if policy.get_action(f"job.files.{name}").failures_count] == expected
