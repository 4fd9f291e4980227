"""Every spelling of an option has the same effects, for each entry of the table of programs. No command is run."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from functools import cache
from itertools import permutations, product
from typing import Final

import pytest

from sluicegate.policies.calls.effects import ROUTINE_TAGS, collect_tags
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge, load_shipped_documents
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.documents.calls import ProgramEntry
from tests.support.effort import sample_cases

KNOWLEDGE: Final = Knowledge()
ENTRIES: Final = [entry for document in load_shipped_documents() for entry in document.programs]
WORD_PROGRAMS: Final = frozenset("cmake gcc go java mvn sqlite3 terraform xxd".split())
"""Their options with one dash are words, so `-ab` is not `-a -b`."""
VALUES: Final = ("main", "../.mcp.json")
ARGUMENTS: Final = ((), ("main",))
UNLISTED: Final = "-Y"

each_entry = pytest.mark.parametrize("entry", ENTRIES, ids=lambda entry: entry.commands[0][:40])


@cache
def read_tags(*words: str) -> set[str]:
    return collect_tags(read_shell(shlex.join(words), KNOWLEDGE, make_place("/home/dev/shop")))


def get_command(entry: ProgramEntry) -> list[str]:
    return [word.split("|")[0].replace("*", "x") for word in entry.commands[0].split()]


def list_options(entry: ProgramEntry) -> dict[str, set[str]]:
    """Return each option of an entry with the marks that its usages give it, such as `=`."""
    options: dict[str, set[str]] = {}
    for text in (entry.options, *(f"{variant.options} {variant.with_options}" for variant in entry.variants)):
        for name, mark in re.findall(r"(?<!\S)(-[^=?\s#]+)(==|=|\?)?", text):
            options.setdefault(name, set()).add(mark)
    if entry.other_options is not None:  # it also takes options that it does not list, or that only `if_any` names
        named = re.findall(r"(?<![\w\[-])-[A-Za-z]\b", " ".join(variant.if_any or "" for variant in entry.variants))
        options = {name: {""} for name in (UNLISTED, *named)} | options
    return options


def iter_spellings(entry: ProgramEntry) -> Iterator[tuple[list[str], list[str]]]:
    """Yield options as separate words, and another way to write them."""
    options = list_options(entry)
    valued = [name for name, marks in options.items() if marks == {"="}]
    for name, value in product(valued, VALUES):
        yield [name, value], [name + value if len(name) == 2 else f"{name}={value}"]
    flags = [name for name, marks in options.items() if len(name) == 2 and marks == {""}]
    if get_command(entry)[0] in WORD_PROGRAMS:
        return
    # Few partners keep this quick. Each flag is still tried in front of another one, and behind it.
    for first, second in permutations(flags, 2):
        if first in flags[:2] or second in flags[:2]:
            yield [first, second], [first + second[1]]
    for flag, name, value in product(flags[:1], (name for name in valued if len(name) == 2), VALUES):
        yield [flag, name, value], [flag + name[1], value]
        yield [flag, name, value], [flag + name[1] + value]


@pytest.mark.slow
@pytest.mark.parametrize("entry", sample_cases(ENTRIES), ids=lambda entry: entry.commands[0][:40])
def test_joined_options_mean_what_separate_ones_mean(entry: ProgramEntry) -> None:
    """Clusters, attached values and `--name=value`. Only an ambiguous word may count as more serious."""
    command, differing = get_command(entry), {}
    for (separate, joined), arguments in product(iter_spellings(entry), ARGUMENTS):
        expected, found = read_tags(*command, *separate, *arguments), read_tags(*command, *joined, *arguments)
        # The rest of the word may be the value of an unlisted letter. `git checkout -b` has an entry of its own.
        is_own_entry = [*command, separate[0]] == ["git", "checkout", "-b"]
        is_ambiguous = command[0] in WORD_PROGRAMS or separate[0] == UNLISTED or is_own_entry
        if found != expected and not (is_ambiguous and (found > expected or "unknown" in found)):
            differing[shlex.join([*command, *joined, *arguments])] = (found, expected)
    assert differing == {}


@each_entry
def test_an_abbreviation_waits_if_the_whole_option_does(entry: ProgramEntry) -> None:
    """Many programs accept `--forc` for `--force`."""
    command, options, running = get_command(entry), list_options(entry), []
    for name, arguments in product((name for name in options if name.startswith("--")), ARGUMENTS):
        for value in [[value] for value in VALUES] if options[name] == {"="} else [[]]:
            if not read_tags(*command, name, *value, *arguments) <= ROUTINE_TAGS:
                spellings = (
                    [*command, short, *value, *arguments] for short in {name[:-1], name[:5]} - {*options, "--"}
                )
                running += [shlex.join(words) for words in spellings if read_tags(*words) <= ROUTINE_TAGS]
    assert running == []


@pytest.mark.parametrize(
    ("command", "tag"),
    [
        ("git checkout -qf main", "delete"),
        ("git checkout -qBmain", "delete"),
        ("git add -fA", "secrets"),
        ("git restore -sS a.py", "delete"),
        ("git config -zf/etc/x a.b", "protected"),
        ("git push --forc", "unknown"),
        ("pip install -qU -r requirements.txt", "install"),
        ("cargo build -qZunstable-options", "unknown"),
        ("curl -sHHost:internal localhost:3000", "unknown"),
        ("curl --header=Host:internal localhost:3000", "unknown"),
        ("rg -ng=.env x", "secrets"),
        ("ruff check -qo.git/config", "protected"),
        ("gcc -o.git/config a.c", "protected"),
        ("wc --files0=.env", "secrets"),
        ("npm test --script-sh=./x", "unknown"),
        ("aws s3 ls --de", "secrets"),
        ("printf -v PATH %n", "unknown"),
        ("xxd -ps .env", "secrets"),
        ("head -5c .env", "unknown"),
        ("go test -vx .", "unknown"),
        ("go build -overlay=a.json", "unknown"),
        ("java -javaagent:a.jar -jar b.jar", "unknown"),
        ("find . -ls -okdir rm {} +", "unknown"),
        ("terraform apply -destroy=true", "delete"),
    ],
)
def test_a_spelling_hides_no_effect(command: str, tag: str) -> None:
    """Also with options that the table leaves open, and with programs whose options are words."""
    assert tag in read_tags(*command.split())


@pytest.mark.parametrize(
    "command",
    [
        "git checkout -qt origin/main", "npm ci --omit=dev", "npm ci --omit dev", "wget -qSO- localhost:3000",
        "python -mpytest", "cmake -DCMAKE_BUILD_TYPE=Debug .", "gcc -DDEBUG -Wno-error -o a a.c", "xxd -l16 a",
        "find . -name a -print", "terraform plan -no-color", "npm run build -- -re --user a", "ruby -wItest a.rb",
    ],
)  # fmt: skip
def test_a_harmless_spelling_runs(command: str) -> None:
    """A letter in a word or in a value is no option."""
    assert read_tags(*command.split()) <= ROUTINE_TAGS
