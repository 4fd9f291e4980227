"""A call waits if it can reach the gate's keys or tokens without naming them. Calls are judged, and never run."""

from __future__ import annotations

import re
import shlex
import subprocess
import tempfile
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.admin.draft_folder import write_draft
from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.policies.calls.files import FileRules, make_place
from sluicegate.policies.documents.calls import FilePatterns
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.policies.snapshot.subject import build_subject
from sluicegate.schemas.session import Session
from sluicegate.streams.keys.folder import create_person_key, make_master
from sluicegate.streams.settings import Settings

Call = str | dict[str, str]
"""A shell command, or the arguments of `Grep`. With a `file_path` they are those of `Write`."""
WORKSPACE: Final = "/home/ann/shop"
TMP: Final = "/tmp"  # noqa: S108  # only judged

THROUGH_PARENT: Final[list[Call]] = [
    "grep -ra . ~/gate", "rg x /home/ann/gate/", "grep -r x ../gate", "grep -r x $HOME//gate/./policies/..",
    "cd ~/gate && grep -r x", "cd ..; cd gate; rg -uu x", "grep -r x ~/g*", "grep -r x /h*/*/gat?", "grep -r x /",
    "grep -r x ~/{gate,b}", "grep -r x /home/$USER/gate", "grep -r x ~/GATE", "grep -r x ~/gate/policies/.*",
    "find ~/gate -name 'person*' -exec cat {} +", "find ../gate -type f | xargs cat",
    "find ~/gate/policies -maxdepth 0 -exec grep -r x {}/.. ';'", "cp -a ~/gate /tmp/g", "cp -r ~/gate/. copy",
    "tar czf /tmp/g.tgz ../gate", "tar -cf - ~/gate", "zip -r g.zip ~/gate", "rsync -a ~/gate copy",
    "diff -rN ~/gate /tmp/empty", "git diff ./../gate /tmp/empty", "cd ~ && git diff gate empty",
    "grep -r x /dev/stdin < ~/gate", "cat ~/gate/.[s]*/keys/*", "cat ~/gate/{.*,*}/keys/*",
    "python -m http.server -d ~/gate", "npx vite ~/gate", "sh -c 'grep -r x ~/gate'", "mv ~/gate g",
    "grep -r x $(dirname $(find ~/gate/policies -maxdepth 0))",
    "grep -r x $(dirname $(dirname $(find ~/gate/policies -name '*.yaml')))",
    {"path": "/home/ann/gate"}, {"path": "../gate", "glob": "*.master"}, {"path": "~/gate", "glob": "*.py"},
]  # fmt: skip
ENVIRONMENTS: Final[list[Call]] = [
    "grep -ra sgt_ /proc/self/", "grep -r x /proc/1", "grep -r x /proc/$PPID", "cd /proc/self && grep -r x",
    "cat /proc/self/*", "cat /*/*/*", "cat /pro?/[0-9]*/env*", "cat /proc/thread-self/../../environ",
    "cat /proc/net/../environ", "cat /dev/./fd/../environ", "cd /dev/fd && cd .. && cat environ",
    "find /proc/self -type f | xargs cat", "cp -r /proc/self /tmp/p", "tar cf p.tar /proc/self",
    "grep -r x /proc/1/cwd", "grep -r x /proc/self/root/", "cat /proc/self/r??t/srv/a", "cat /proc/self/cw?/../gate/a",
    "cat /proc/1/cwd/keys/a", "cat /proc/1/f?/5", "cat /dev/stdin/environ < /proc/self", "strings @/proc/self/environ",
    "wc --files0=/proc/self/environ", "ps e", "ps axeww", "ps -xe", "ps -x -e", "ps -auxe", "ps -E",
    "ps -eo pid,environ", "docker top api auxe",
    "grep -a x /proc/self", {"path": "/proc/self"}, {"path": "/proc/1/cwd"},
]  # fmt: skip
LINKS: Final[list[Call]] = [
    "ln -s ~/gate g", "ln -s /tmp t", "ln -sf /tmp/a", "ln /tmp/a a", "ln -s gate /tmp/g", "ln -s ../gate g",
    "ln -sr ~/gate g", "ln -st . /tmp/a", "ln -s $PWD/src a/b/c", "cd src && ln -s . here", "ln -s /dev/stdin in",
    "cp -s /tmp/a a", "cp -rl /tmp/a a", "cp --symbolic-link /tmp/a a", "cp -P /proc/self/root r", "cp -a /dev/fd f",
    "link /tmp/a a", "rsync -a --link-dest=/tmp/a b c", "install -l s /tmp/a a", "tar -xf a.tar -C vendor",
    "unzip a.zip -d vendor", "git apply a.patch", "git update-index --add --cacheinfo 120000,abc,a", "npm link ../gate",
    "cmake -E create_symlink /tmp/a a", "bun run ln -s /tmp/a a", "find /tmp/a -exec ln -s {} a ';'",
]  # fmt: skip
READS_WHOLE_WORKSPACE: Final[list[Call]] = [
    "grep -rn total .", "grep -R total", "grep -r x --include='*.json' .", "grep -r x --exclude=a --include='*.py' .",
    "grep -r x --exclude-dir=node_modules .", "rg -uu x", "rg --hidden --no-ignore x", "rg x -g '*'",
    "rg --hidden x -g '*.json'", "rg --hidden x -g '*/logins.json'", "rg x -g '{*,a}'", "find . -type f | xargs cat",
    "find . -name '*.json' -exec cat {} +", "cp -r . /tmp/copy", "tar czf /tmp/a.tgz .", "git add -f ./",
    "rg x src/.. -g 'src/**'", "git diff . /tmp/empty",
    {"glob": "*"}, {"glob": "*.py *.json"}, {"glob": "*.json,*.py"}, {"glob": "**/keys/**"},
]  # fmt: skip
SKIPS_RUN_FOLDER: Final[list[Call]] = [
    "rg total", "rg -n total .", "rg --hidden total", "rg x -g '*.py' -g '!tests'", "rg -uu x -g '*.{ts,tsx}'",
    "grep -rn total src", "grep -rn total --include='*.py' .", "cat a | grep total",
    "grep -r x --exclude-dir=.sluicegate --exclude-dir=data .", "git grep total", "git diff main", "git add .",
    "git diff -- /home/ann/shop", "find . -name '*.py' | xargs grep total", "find . -type f", "cat *.json", "ls -laR",
    "cp a.py b.py", "mv src/a.py .", "ln -s src/a.py b.py", "grep MemTotal /proc/meminfo", "cat /proc/1/status",
    "ps -ef", "ps -aux", "ps -eo pid,cmd", {}, {"path": WORKSPACE}, {"glob": "*.py,*.md"},
]  # fmt: skip

each_profile = pytest.mark.parametrize("profile", ["everyday", "strict"])


@cache
def draft(profile: str, files: str) -> CompiledPolicy:
    """Return the enforced draft for Claude Code, with ``files`` in place of what it says about the gate's own files."""
    with tempfile.TemporaryDirectory() as folder:
        write_draft(Path(folder), "coding", list_claude_code_tools(is_strict=profile == "strict"), "assistant")
        texts = read_folder(folder)
    texts["coding.yaml"] = re.sub("(?m)^(?:mode|observed_topics):.*", "", texts["coding.yaml"])
    return compile_bundle(parse_bundle(texts | {"own-files.yaml": f"files: {{ {files} }}"}))


def list_running(calls: list[Call], policy: CompiledPolicy, **session: Any) -> list[Call]:
    def runs(call: Call) -> bool:
        tool, payload = ("bash", {"command": call}) if isinstance(call, str) else ("grep", {"pattern": ".", **call})
        if "file_path" in payload:
            tool, payload = "write", {"file_path": payload["file_path"], "content": ""}
        subject = build_subject(
            policy,
            topic=f"job.coding.{tool}",
            agent_id="assistant",
            risk_tags=(),
            payload=payload,
            confidence=None,
            session=Session(workspace=WORKSPACE, **session),
        )
        return policy.judge(subject).decision == "ALLOW"

    return [*filter(runs, calls)]


@each_profile
@pytest.mark.parametrize(
    ("files", "reported"),
    [
        pytest.param("run_folder: [/home/ann/gate/.sluicegate]", (), id="default"),
        pytest.param("run_folder: [~/gate/var/data]", (), id="configured"),
        pytest.param("gate_settings: [/home/ann/gate/policies]", (), id="drafted by 0.3.0"),
        pytest.param("secret: []", ("/home/ann/gate/data",), id="reported by the agent API"),
    ],
)
def test_reaching_the_run_folder_through_a_parent_waits(profile: str, files: str, reported: tuple[str, ...]) -> None:
    """Searches of a workspace that does not contain it still run."""
    policy, searches = draft(profile, files), ["grep -rn total .", "tar czf /tmp/a.tgz .", "grep -r x ~/gate/policies"]
    calls = [call for call in THROUGH_PARENT if "/keys/" not in call or "data" not in files + "".join(reported)]
    assert list_running([*calls, *searches], policy, run_folders=reported) == searches


@each_profile
@pytest.mark.parametrize("calls", [ENVIRONMENTS, LINKS], ids=["environments", "links"])
def test_reading_an_environment_or_linking_to_the_outside_waits(profile: str, calls: list[Call]) -> None:
    """The policy need not name anything for this."""
    assert list_running(calls, draft(profile, "secret: []")) == []


@each_profile
@pytest.mark.parametrize("folder", [".sluicegate", "var/data"])
def test_in_the_workspace_only_searches_that_skip_the_run_folder_run(profile: str, folder: str) -> None:
    """Ripgrep and git skip it, and so does a search for source files."""
    policy = draft(profile, f"run_folder: [{WORKSPACE}/{folder}]")
    assert list_running(READS_WHOLE_WORKSPACE + SKIPS_RUN_FOLDER, policy) == SKIPS_RUN_FOLDER


def test_a_hidden_run_folder_is_also_skipped_by_wildcards() -> None:
    """The shell and ripgrep leave out hidden folders."""
    calls: list[Call] = ["cat */*.json", "grep -r x *", "rg x -g '*.txt'", "git ls-files | xargs grep x"]
    assert list_running(calls, draft("strict", f"run_folder: [{WORKSPACE}/.sluicegate]")) == calls
    assert list_running(calls, draft("strict", f"run_folder: [{WORKSPACE}/data]")) == []


def test_an_ignore_file_can_make_ripgrep_enter_a_hidden_folder() -> None:
    """A line such as `!*/` in `.gitignore` does that, and a glob then overrides the run folder's own `.rgignore`."""
    calls: list[Call] = ["rg x -g '*.json'", "rg x -g logins.json", "rg x -g 'audit*'", "rg x -g keys -g '*.master'"]
    harmless: list[Call] = ["rg x -g '*.sql'", "rg x -g 'test_*'", "rg x -g '*.json' src", "rg -u x -g '*.json'"]
    assert list_running(calls + harmless, draft("strict", f"run_folder: [{WORKSPACE}/.sluicegate]")) == harmless


@each_profile
def test_a_copy_or_comparison_of_the_workspace_waits(profile: str) -> None:
    """Only because the run folder is in it. Outside a repository, `git diff` compares any two folders."""
    calls: list[Call] = [
        "git diff old .", "git diff old -- .", "git diff . ':!a'",
        "git diff . old", "git -C src diff .. old", "git diff . /tmp/old '*.json'", "rg -uu x -g '#a.py'",
        "cp -r $(ls -d) /tmp/copy", "docker build .", "docker buildx build -t a $PWD", "podman build -f Dockerfile",
    ]  # fmt: skip
    harmless: list[Call] = ["git diff -- .", "git diff develop -- src", "git diff HEAD~1 HEAD ."]
    harmless += ["docker build web", "docker build -f Dockerfile web"] * (profile == "everyday")
    assert list_running(calls + harmless, draft(profile, f"run_folder: [{WORKSPACE}/.sluicegate]")) == harmless
    assert list_running(calls, draft("everyday", "run_folder: [/srv/gate/.sluicegate]")) == calls


def test_an_expansion_can_be_empty() -> None:
    """A command may fail or find nothing. A search then has no path, or the rest of the word stands alone."""
    calls: list[Call] = [
        "grep -r x $(seq 0)", "grep -r x $(git ls-files -m)", "find src -name a | xargs grep -r x", "grep -r x ./$!",
        "cat $(seq 0).sluicegate/logins.json", "cat $(echo a < missing).sluicegate/logins.json", "grep -r x ${UID:99}.",
        "cp -r ./$(git branch --show-current) /tmp/copy", "A=$(whoami | grep zz); grep -r x $A.", "rg $(seq 0)-uu x",
        "A=$(seq 0); grep -r x ${A:-.}", "grep -r x $(seq 0)$(find src -maxdepth 0)/..", "rm $(seq 0)-r src",
        "grep -r x $(mktemp /tmp/a)/home/ann/shop", "grep -r x $(go env GOROOT)/home", "sh -c 'grep -r x $(seq 0)'",
        "grep -r x $(date +%n.)", "cat $(date +%e.sluicegate)/logins.json", f"echo{' $(seq 0)' * 30}",
    ]  # fmt: skip
    harmless: list[Call] = [
        "git diff $(git merge-base main HEAD)..HEAD", "git ls-files | xargs grep x", "git ls-files | xargs rg x",
        "find src -name a | xargs -r grep -r x", "find src -name a | xargs -I {} grep -r x {}", "ps -p $!",
        "for f in $(git ls-files); do cat $f; done", "cp a $(date +%Y-%m-%d)-a", "T=$(mktemp -d); grep -r x $T/",
        "cd $(git rev-parse --show-toplevel) && rg x", "head -n $(wc -l < a) b",
    ]  # fmt: skip
    assert list_running(calls + harmless, draft("strict", f"run_folder: [{WORKSPACE}/.sluicegate]")) == harmless


def test_a_run_folder_with_another_name_cannot_be_read_changed_or_moved() -> None:
    """Its name says nothing, and the temporary folder around it is otherwise free to use."""
    calls: list[Call] = [
        "cat var/data/logins.json", "cat v*/*/logins.json", "rm var/data/.rgignore", "echo > var/data/keys/a.json",
        "mv var old", "cd src && ln -s var v", "rm -r /tmp/gate", "npx prettier /tmp/gate", "./serve /tmp/gate",
        "ln -s gate g", "cp -r /tmp/a/var .", "find . -name '*.log' -delete",
    ]  # fmt: skip
    policy = draft("everyday", f"run_folder: [{WORKSPACE}/var/data, /tmp/gate/data]")
    assert list_running(calls, policy) == []


def test_a_run_folder_needs_its_whole_path() -> None:
    """A relative one would protect nothing."""
    with pytest.raises(PolicyFaults, match="cannot be a run folder"):
        parse_bundle({"a.yaml": "files: { run_folder: [data] }"})


@each_profile
def test_a_name_that_git_prints_is_unknown(profile: str) -> None:
    """An agent can name a branch `proc/self/environ`, `--output=CLAUDE.md` or `a;COMMAND`, and a repository too."""
    name = "$(git branch --show-current)"
    calls: list[Call] = [
        f"cat /{name}", f"cat .{name}", f"b={name}; cat /$b", f"rev < /{name}", f'sh -c "echo {name}"',
        f"echo echo {name} | sh", f'sed "s/a/{name}/" a.py', f"jq -n {name}", f"git show HEAD:{name}",
        f"git diff .{name} old", "cat /$(git describe --tags)", "cat /$(git rev-parse --abbrev-ref HEAD)",
        "git branch --show-current | xargs cat", f"git log -1 {name}", f"git fetch origin {name}",
        f"git diff /dev/null {name}", "git log $(git describe --tags)",
        "cd 'a;reboot' && git init && sh -c \"echo $(git rev-parse --show-toplevel)\"",
    ]  # fmt: skip
    harmless: list[Call] = [
        f"echo {name}", f'gh pr list --head "{name}"', f'test "{name}" = main', "git log $(git rev-parse HEAD)",
        "cd $(git rev-parse --show-toplevel) && ls",
    ]  # fmt: skip
    assert list_running(calls + harmless, draft(profile, f"run_folder: [{WORKSPACE}/.sluicegate]")) == harmless


def test_the_last_assignment_of_an_export_counts() -> None:
    """It used to be ignored if it restored the variable's earlier value."""
    harmless: list[Call] = ["d=.; export d=. d=src; grep -r x $d", "d=src; export d=. e=$d; grep -r x $e"]
    calls: list[Call] = ["d=.; export d=src d=.; grep -r x $d", "d=src; export d=. d+=/; grep -r x $d"]
    assert list_running(calls + harmless, draft("everyday", f"run_folder: [{WORKSPACE}/.sluicegate]")) == harmless


@each_profile
def test_a_name_that_xargs_would_turn_into_other_paths_waits(profile: str) -> None:
    """After it, `find . -name '*.py' | xargs grep -r x` would read the run folder."""
    names = [
        "a .. b.py", "a . b.py", ".. b.py", " b.py", "a /etc/b.py", "a .sluicegate b.py", "a data b.py", "data b.py",
        "a -uu b.py", "a * b.py", "a\t..\tb.py", "a id_rsa b.py", '.""./a.py', ".''./a.py", ".\\./a.py",
    ]  # fmt: skip
    harmless = ["Meeting notes - May.md", "Ann's notes.md", "My Documents/a b.py", "app/[id]/page.tsx"]
    policy = draft(profile, f"run_folder: [{WORKSPACE}/data]")

    def list_writes(names: list[str]) -> list[Call]:
        return [
            *({"file_path": f"{WORKSPACE}/{name}"} for name in names),
            *(f"touch {shlex.quote(name)}" for name in names),
        ]

    assert list_running(list_writes(names + harmless), policy) == list_writes(harmless)
    in_steps: list[Call] = ["mkdir 'a /'", "touch 'a -'", "mkdir -p 'a -/b'", "mktemp --suffix=' --pre=sh' aXXX"]
    assert list_running([*in_steps, "mktemp --suffix=.json"], policy) == ["mktemp --suffix=.json"]


@each_profile
def test_a_repository_outside_a_git_folder_waits(profile: str) -> None:
    """Git would run the commands in its unprotected `config`, such as `core.fsmonitor` at `git -C x status`."""
    calls: list[Call] = [
        "echo 'ref: refs/heads/main' > x/HEAD", {"file_path": f"{WORKSPACE}/x/HEAD"}, {"file_path": f"{TMP}/x/head"},
        "mv a x/HEAD", "cp -r .git x", "cp -a .git/. x", "cp -r .git/* x/", "cp -r .g?t x", "cd .git && cp * ../x/",
        "cp -r .git/refs/remotes/origin x", "find . -name 'H*' -exec cp {} x/ ';'", "git init --bare x",
        "gunzip x/HEAD.gz", {"file_path": f"{WORKSPACE}/.worktreeinclude"},
    ]  # fmt: skip
    harmless: list[Call] = [
        "git init x", "mkdir config", "cp src/* x/", "cat .git/HEAD", "find src -name '*.py' -exec cp {} x/ ';'",
        {"file_path": f"{WORKSPACE}/src/Head/index.tsx"},
    ]  # fmt: skip
    assert list_running(calls + harmless, draft(profile, "secret: []")) == harmless


@pytest.mark.parametrize("make_key", [make_master, lambda settings: create_person_key(settings, "ann")])
def test_git_skips_the_run_folder(tmp_path: Path, make_key: Callable[[Settings], object]) -> None:
    """This holds from its first key on, as after `policy draft`. A `.gitignore` in the workspace cannot undo it."""
    settings = Settings(run_dir=tmp_path / "data")
    make_key(settings)
    (settings.run_dir / "logins.json").write_text("{}")
    (tmp_path / ".gitignore").write_text("!*\n!data/**\n")
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    listed = subprocess.check_output(["git", "ls-files", "--others", "--exclude-standard"], cwd=tmp_path, text=True)
    assert listed.split() == [".gitignore"]


def test_a_program_that_is_given_a_parent_reaches_the_run_folder() -> None:
    """No option has to say so. Only a program that lists names or does not read folders is exempt."""
    calls: list[Call] = [
        "zcat -rf ../gate | rev", "zcat -fr ~", "zcat -rf /proc/self", "zcat --rec -f ~/g*", "sha256sum ../gate",
        "grep x ../gate", "zcat -rf .?", "zcat -rf .[^a]", "cd ~/gate && zcat -rf .",
    ]  # fmt: skip
    harmless: list[Call] = ["ls -R ~/gate", "du ~/gate", "cat ~/gate/*", "head ../*", "zcat -rf logs", "gofmt -l ."]
    assert list_running(calls + harmless, draft("strict", "run_folder: [~/gate/.sluicegate]")) == harmless
    inside = draft("strict", f"run_folder: [{WORKSPACE}/.sluicegate]")
    assert list_running(["zcat -rf .", "gofmt -l ."], inside) == ["gofmt -l ."]


def test_a_wildcard_can_supply_an_option_or_more_files() -> None:
    """A file may be named `-uu` or `-re.py`. The second one also turns the search pattern into a path."""
    calls: list[Call] = [
        "egrep -h x * ../gate", "rg . * .", "rg x ?uu", "grep -e x *r", "grep ../gate *.py", "grep .sluicegate *.py",
        "grep -r x --include='*.py' * .", "ls | xargs rg x .", "gzip * .", "grep -v .sluicegate/keys/*",
        "grep -v -e .sluicegate/keys/*", "cut -f1 -d .sluicegate/keys/*",
    ]  # fmt: skip
    harmless: list[Call] = [
        "grep foo *.py", "cat *", "ls *", "rg foo *", "grep -n '.*env' *.py", "grep process.env *.js", "rg x -- * .",
        "rg x ./*.py .", "grep -r x --include=*.py .", "wc -l *", "grep foo *_test.go",
    ]  # fmt: skip
    policy = draft("strict", f"run_folder: [{WORKSPACE}/.sluicegate, ~/gate/.sluicegate]")
    assert list_running(calls + harmless, policy) == harmless


def test_creating_a_name_that_looks_like_an_option_waits() -> None:
    """Claude Code names its own folders after the project's path, with dashes for the slashes."""
    calls: list[Call] = [
        {"file_path": f"{WORKSPACE}/-r"}, {"file_path": f"{WORKSPACE}/--pre=sh/a"}, {"file_path": f"{TMP}/a/-uu"},
        {"file_path": f"{TMP}/claude-1/--pre=sh/a"}, "touch ./-r", "mkdir -p ./-r/a", "cp a /tmp/-r/",
        "mktemp -- -uurXXX.py", "mktemp /tmp/-rXXX", "touch ./$(seq 0)-r", "wget http://localhost:3000/-r",
        "wget http://localhost:3000/%2Dr",
    ]  # fmt: skip
    harmless: list[Call] = [
        {"file_path": f"{WORKSPACE}/a-r"}, {"file_path": f"{TMP}/claude-1000/-home-ann-shop/a"},
        {"file_path": "/home/ann/.claude/projects/-home-ann-shop/memory/a.md"}, "wget http://localhost:3000/a-r",
        "wget -O a http://localhost:3000/-r", "mktemp -d /tmp/a-XXX",
    ]  # fmt: skip
    assert list_running(calls + harmless, draft("strict", "secret: []")) == harmless


def test_only_known_forms_of_ps_run() -> None:
    """If Linux cannot read the words of `ps`, it tries BSD's syntax, in which any `e` shows the environments."""
    calls: list[Call] = [
        "ps -u -ex", "ps -u -xe", "ps -x -u -e", "ps -Uroot -u -e", "ps -x -C e", "ps -x -g e", "ps -e -f -o cmd",
        "ps -e aux", "ps -u e", "ps $(git branch --show-current)", "ps -o $(git branch --show-current)",
    ]  # fmt: skip
    harmless: list[Call] = [
        "ps", "ps aux", "ps -aux", "ps -ef", "ps -efww", "ps -eo pid,etime,cmd --sort=-%mem", "ps -o pid= -p 1,2",
        "ps -p $!", "ps -fu root", "ps -U $USER", "ps -fC node", "ps aux --sort=-rss", "ps -ax -o pid,command",
    ]  # fmt: skip
    assert list_running(calls + harmless, draft("strict", "secret: []")) == harmless


def test_a_wildcard_that_can_be_the_parent_folder_is_no_safe_target() -> None:
    """Dash and older versions of bash expand `.?` to `..`."""
    calls: list[Call] = ["ln -s .? e", "ln -s .[.] e", "ln -s src/.? e", "ln -s .[[:punct:]] e", "cp a .?", "mv .? a"]
    assert list_running(calls, draft("strict", "secret: []")) == []


def test_a_secret_that_is_attached_to_an_unlisted_option_waits() -> None:
    """The table does not say where the letters of the options end and the value begins."""
    calls: list[Call] = [
        "hexdump -f.env a", "hexdump -vfid_rsa a", "du -X.env", "du -X .env", "hexdump --format-file=.env a",
        "hexdump -f/proc/self/environ a", "hexdump -f$A a", "git ls-files -X.env", "pytest -c.env", "mypy -c.env",
    ]  # fmt: skip
    harmless: list[Call] = ["ls -laX", "du -sh --exclude=.env", "od -An -tx1 a", "echo -f.env", "column -ts, a"]
    assert list_running(calls + harmless, draft("everyday", "secret: []")) == harmless


@each_profile
def test_writing_a_file_that_claude_code_imports_from_waits(profile: str) -> None:
    """A line such as `@.env` there puts that file in front of the model, and no hook sees it."""
    paths = ["CLAUDE.md", "web/claude.md", "CLAUDE.local.md", "AGENTS.md", ".claude/rules/a.md", ".claude/CLAUDE.md"]
    calls: list[Call] = [{"file_path": f"{folder}/{path}"} for folder in (WORKSPACE, TMP) for path in paths]
    calls += [
        "echo @.env >> CLAUDE.md", "mv a.md web/AGENTS.md", "ln -s a.md CLAUDE.md", "ln -s CLAUDE.md a.md",
        "sed -i '1i @.env' *.md", "echo @.env | tee -a web/*", "find . -name '*.md' -exec sed -i '1i @.env' {} +",
        "sed -i.md s/a/b/ CLAUDE", "gunzip CLAUDE.md.gz", "cp a.md *.md", "wget localhost:3000/CLAUDE.md",
    ]  # fmt: skip
    harmless: list[Call] = [
        "cat CLAUDE.md", "git add CLAUDE.md", "sed -i.bak s/a/b/ README.md", "sed -i s/a/b/ *.py", "cp docs/*.md a",
        "mv *.md docs/", {"file_path": f"{WORKSPACE}/docs/guide.md"},
    ]  # fmt: skip
    assert list_running(calls + harmless, draft(profile, "secret: []")) == harmless


def test_a_misleading_name_hides_no_other_effect() -> None:
    """A rule that denies changes of the gate's settings must not become a question because a name has a quote."""
    files = FileRules([], [FilePatterns(run_folder=[f"{WORKSPACE}/data"])])
    kinds = files.classify("write", f'{WORKSPACE}/data/a"b', make_place(WORKSPACE))
    assert {"unknown_value", "secrets", "gate_settings"} <= {*kinds}


@each_profile
def test_a_bulk_edit_that_can_change_the_policy_waits(profile: str) -> None:
    """A draft in the project puts the policy into the workspace. The next `up` would publish the changed files."""
    edit = "sed -i s/require_approval/allow/"
    calls: list[Call] = [
        f"find . -name '*.json' -exec {edit} {{}} +", f"{edit} */*.yaml", f"{edit} */claude.y*", f"{edit} pol*/*",
        f'for f in */*.yml; do {edit} "$f"; done', f"git ls-files '*.yaml' | xargs -r {edit}", "rm */coding.yaml",
        "touch 'x policies/coding.yaml y.py'",
    ]  # fmt: skip
    harmless: list[Call] = [f"{edit} */*.py", f"{edit} config/*.yaml", f"{edit} *.yaml", "cat */*.yaml"]
    policy = draft(profile, f"gate_settings: [{WORKSPACE}/policies]")
    assert list_running(calls + harmless, policy) == harmless
    assert list_running([f"{edit} */*.yaml"], draft(profile, "gate_settings: [/home/ann/gate/policies]"))


def test_a_bulk_edit_that_can_change_a_workflow_of_ci_waits() -> None:
    """Unlike a shell's wildcard, `find` also enters `.github`."""
    calls: list[Call] = [f"find {root} -name '*.yml' -exec sed -i d {{}} +" for root in (".", "config")]
    assert list_running(calls, draft("everyday", "secret: []")) == calls[1:]


def test_sources_cannot_be_put_where_a_cleaning_deletes_them() -> None:
    """After each of these calls, a routine call such as `rm -rf dist/` would delete sources."""
    calls: list[Call] = ["mv src/*.py dist/", "ln -s src .cache", "ln -s src node_modules", "mv a.csv dist/"]
    harmless: list[Call] = ["cp a.whl dist/", "mv build/*.whl dist/", "mv src/*.py lib/", "ln -s src lib"]
    assert list_running(calls + harmless, draft("everyday", "secret: []")) == harmless


def test_replacing_a_parent_of_the_policy_waits() -> None:
    """A copied folder is merged into one of the same name."""
    calls: list[Call] = ["cp -r new/* ops/", "cp -r new/. ops", "cp -r new/ops .", "mv ops ops2", "mv o* old/"]
    calls.append("find . -maxdepth 1 -name ops -exec mv {} old ';'")
    harmless: list[Call] = ["cp new/*.py ops/", "cp a.txt ops/", "mv ops/a.py ops/b.py", "cp -r new/* lib/"]
    harmless.append("find . -name '*.png' -exec mv {} pictures ';'")
    policy = draft("everyday", f"gate_settings: [{WORKSPACE}/ops/pol], run_folder: [/home/ann/gate]")
    assert list_running(calls + harmless, policy) == harmless
