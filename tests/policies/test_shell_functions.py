"""Shell functions, traps and wrappers never hide an effect. No command here is ever run."""

from __future__ import annotations

from typing import Final

import pytest

from sluicegate.policies.calls.effects import ROUTINE_TAGS, collect_tags
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.documents.calls import ProgramsDocument

KNOWLEDGE: Final = Knowledge(
    [ProgramsDocument.model_validate({"programs": [{"commands": ["rtk"], "arguments": "command"}]})]
)
SHOP: Final = make_place("/home/dev/shop")

ROUTINE: Final = [
    "f() { ls; }; f", 'show() { echo "== $1"; head -n "$2" "$1"; }; show a.py 5; show b.py 9',
    'function show { local file="$1"; shift; cat "$file" "$@"; }; show a b c', "f() ( cd src && ls ) > log; f | head",
    'function show {\n  cat "$1"\n}\nfor f in *.py; do show "$f"; done', 'a() { b "$1"; }; b() { cat "$1"; }; a x',
    "f() ( cd /tmp/x || return 1; rm -rf a ); f", """bash -c 'run() { "$@"; }; run git status'""",
    'd=$(mktemp -d); trap "rm -rf $d" EXIT', "trap - EXIT", "rtk git status", "rtk -- npm test",
    "cat packages/*/package.json",
]  # fmt: skip
WAITING: Final = {
    "delete": [
        "ls() { rm -r src; }; ls", "f() { rm -r /srv/a; }", "f() { ls; }; true && f() { rm -r src; }; f",
        "f() { rm -r src; }; false && f() { ls; }; f", "f() { rm -r src; }; (f() { ls; }); f",
        # These are harmless now, but not if a later call uses a permit for a program with the same name.
        'shopctl() { rm -r "$1"; }; shopctl build', "cd /tmp/x && f() { rm -r a; } && f",
        "f() { cd ..; }; f; rm -r shop", "trap 'rm -r ~/mail' EXIT", "rtk rm -r src",
        "sh -c 'function f {\nrm -r a\n}\ncd /tmp/x && f'",
        "sh -c 'f() { d=build; { d=src; return --help; }; rm -r $d; }; f'",
    ],
    "secrets": [
        'f() { cat "$2"; }; f a .env', 'f() { shift; cat "$1"; }; f a .env', 'f() { cat "$@"; }; f a .e*',
        'f() { cat "$1"; }; e=; f $e .env; f .env', "f() { cat; } < .env; f", "cat */prod.json",
        "cat secrets/package.json*",
    ],
    "unknown": [
        "ls() { echo; }", "cd() { echo; }", "python3() { echo; }", "command_not_found_handle() { echo; }",
        "bin/test() { echo; }", "f() { g; }; g() { f; }; f", "false && f() { ls; }; f", "f() { ls; }; unset f; f",
        "f() { ls; } & f", "f() { ls; }; export -f f; f", 'f() { cat "$1"; }', 'f() { "$@"; }; f ls',
        'f() { cat "$d"; }; d=a; f', 'f() { cat "$2"; }; f *.py a', 'f() { cat "$1"; }; f $(git ls-files -m) a',
        "d=build; f() { d=src; }; f; rm -r $d", "d=src; f() { local d=build; }; f; rm -r $d",
        "d=src; local d=build; rm -r $d", "f() { d=src; false || return; d=build; }; d=build; f; rm -r $d",
        "f() { local -n a=PATH; }; f", "f() { local PATH; ls; }; f", "f() { ls; }; f; time f",
        'f() { while true; do cat "$1"; shift; done; }; f a .env', "f() { ls; }; . ./env.sh; f",
        "shopctl() { cd ~; }; shopctl", "shopctl() { d=src; }; shopctl", "f() { false && local d; d=src; }; f",
        "f() { g() { ls; }; }; f", "f() { local a={b,c}; cat $a; }; f",
        """bash -c 'd=src; f() { local d=build; }; f; rm -r $d'""", """bash -c 'f() { cat "$2"; }; f *.py a'""",
        "d=build; trap 'rm -r $d' EXIT", "trap 'rm -r build' EXIT", "trap 'cd /' DEBUG", "f() { ls; }; trap f EXIT",
        "trap 'sh /tmp/a' EXIT; echo x > /tmp/a", "rtk other", "rtk --shell ls", "rm -r $(rtk echo build)",
    ],
}  # fmt: skip


@pytest.mark.parametrize("command", ROUTINE)
def test_a_harmless_function_trap_or_wrapper_is_routine(command: str) -> None:
    """The gate follows the call into the body."""
    assert collect_tags(read_shell(command, KNOWLEDGE, SHOP)) <= ROUTINE_TAGS


@pytest.mark.parametrize(("tag", "command"), [(tag, text) for tag, texts in WAITING.items() for text in texts])
def test_a_function_trap_or_wrapper_hides_no_effect(tag: str, command: str) -> None:
    """Neither in this call, nor in a later call in the same shell."""
    assert tag in collect_tags(read_shell(command, KNOWLEDGE, SHOP))


@pytest.mark.parametrize(
    ("command", "name"), [("git -C src other", "git other"), ("bun --filter a other", "bun other")]
)
def test_an_unknown_subcommand_is_named_without_the_options_before_it(command: str, name: str) -> None:
    """A reviewer is asked about the subcommand."""
    effects = read_shell(command, KNOWLEDGE, SHOP)
    assert [(effect.kind, effect.subject) for effect in effects] == [("unknown_program", name)]
