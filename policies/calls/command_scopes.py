"""Work out, from the words of a command, which later commands its approval can cover. Pure.

A person who approves `shopctl status` in a conversation need not be asked about `shopctl logs web`. They must be asked
about `shopctl delete web`, and once more about an option that can change what the program does:

    >>> for command in ("status", "logs --all web", "delete web"):
    ...     print(list_program_scopes("shopctl", command.split(), ()))
    (('whole_program', 'shopctl'),)
    (('whole_program', 'shopctl'), ('usage', 'shopctl --all'))
    ()

A command runs without a question only if all of its scopes were approved. Without any scope, it asks every time.
`invocations.py` adds what depends on paths, on the working folder, and on the commands that the arguments may contain.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from itertools import pairwise, takewhile
from typing import Final

from sluicegate.policies.calls.harmful_words import has_harmful_code, split_words, suggests_harm
from sluicegate.policies.calls.programs import Invocation
from sluicegate.policies.calls.targets import find_links
from sluicegate.policies.parsing.normal_forms import parse_url
from sluicegate.schemas.effects import ScopeNames

SHELL: Final = "shell"
LANGUAGES: Final = {
    **dict.fromkeys("python pypy ipython".split(), "Python"),
    **dict.fromkeys("node nodejs tsx ts-node bun deno".split(), "JavaScript"),
    "ruby": "Ruby",
    "perl": "Perl",
    "php": "PHP",
    "lua": "Lua",
    "Rscript": "R",
    "julia": "Julia",
}
"""The language of each interpreter. Shells are missing, because a command that cannot be parsed always asks."""
_LANGUAGES_BY_SUFFIX: Final = {
    **dict.fromkeys("js mjs cjs jsx ts mts cts tsx".split(), "JavaScript"),
    "py": "Python",
    "rb": "Ruby",
    "pl": "Perl",
    "php": "PHP",
    "lua": "Lua",
    "go": "Go",
}
NEVER_COVERED: Final = frozenset(
    # Built-in commands that change how the shell reads what follows.
    "alias bind builtin cd complete coproc enable eval exit export fc getopts hash let local mapfile popd pushd read "
    "readarray readonly setopt shopt trap unalias unset "
    # Programs whose purpose is to run a command or a script in a language that the gate does not parse.
    "ash busybox chroot cmd csh expect fish flock ksh nsenter nu osascript parallel pkexec powershell pwsh runuser "
    "script setsid strace tclsh tcsh unshare watch".split()
)
_SUBCOMMANDS_MAX: Final = 3
_DRY_RUN: Final = re.compile(
    r"--?(?:dry(?:[-_]?run)?|n|plan|no-?op|simulate|what-?if|pretend|no-act|preview|check)(?:=.*)?", re.IGNORECASE
)
_OFF: Final = re.compile(r"(?i)false|no|none|off|\d+")
"""Matches a value that makes an option no dry run, as in `--dry-run false` and `-n 20`."""
_PHRASE: Final = re.compile(r"\s*[a-z][\w:-]*(?:\s+\S+){0,3}\s*")
_LONG_NAME: Final = re.compile(r"[a-z0-9]+(?:-[a-z0-9]+){3,}")
_DECISIVE: Final = re.compile(
    r"-[A-Za-z]?[fryR][A-Za-z]?|--(?:.*-)?(?:yes|all|recursive|admin|global|unsafe|insecure|exec|eval|command)(?:[-=].*)?"
    r"|--no-(?:dry|confirm|verify|sandbox).*|--dangerous.*|exec|execute|eval|shell|console|repl|sql"
)
"""Matches a word with which a program commonly does more than usual, or runs what it is given."""
_SELECTS_SYSTEM: Final = re.compile(
    r"-H|--(?:[\w-]*-)?(?:host|hostname|server|url|endpoint|remote|context|cluster|profile|env|environment|stage|account)"
)
"""Matches an option whose value says on which system a program acts."""
_LABELLING: Final = re.compile(
    r"--(?:(?:add|append|set|external)-)?(?:title|description|notes?|message|comment|reason|labels?|metadata|ref)"
)
"""Matches an option whose value only describes something, so that `--label release` releases nothing."""
_ADDRESS: Final = re.compile(
    r"[^@\s]@(?>[^@\s]*?[A-Za-z]{2})[^@\s]*\.\w|[\w.-]@[\w.-]+:|(?<![\w.])\d+(?:\.\d+){3}\b|\w://"
)
"""Finds `ann@example.com`, `ann@host:path`, `10.0.0.1` and URLs, but not `left-pad@latest`."""
SHARED_BRANCH: Final = (
    r"(?:main|master|trunk|default|dev|devel|develop|development|next|canary|beta|stable|lts|live|prod|production"
    r"|staging|gh-pages)|(?:release|rel|hotfix|deploy|stable|prod|production|maint|support)s?(?:[/_.-].*|\d.*)?"
    r"|v?\d+(?:\.[\dx]+)*(?:[/_+-](?:stable|rc|alpha|beta|lts|maint).*)?|.*[/@_-]v?\d+\.[\dx].*|(?:refs|tags|heads)/.*"
    r"|[v\d][\dx._-]*[/_-](?:stable|release|lts|maint|maintenance)"
)
"""A pattern for the usual names of default branches, release branches and tags, in lower case."""
BRANCH_NAME: Final = re.compile(r"\w[\w./-]*")
_PLAIN_PUSH_OPTIONS: Final = frozenset("-u -q -v --set-upstream --quiet".split())
_DISCUSSION: Final = re.compile(r"gh (?:pr|issue) (?:create|comment|edit|review|ready|close|reopen)")
_DISCUSSION_ENDPOINT: Final = re.compile(
    r"/?repos/[\w.-]+/[\w.-]+/(?:issues|pulls)(?:/(?:\d+|comments|replies|reviews|labels|reactions))*"
)


def list_code_scopes(language: str) -> ScopeNames:
    """Return the scope of any code in a language."""
    return (("scripts", language),) if language == SHELL else (("code", language),)


def guess_language(interpreter: str, script: str) -> str:
    """Return the language of a script. ``interpreter`` is empty if the script is run as a program."""
    if interpreter in LANGUAGES:
        return LANGUAGES[interpreter]
    if interpreter:
        return "Go" if interpreter == "go" else SHELL
    return _LANGUAGES_BY_SUFFIX.get(script.rpartition(".")[2], SHELL)


def is_word(text: str) -> bool:
    """Return whether an argument is a single word, and not prose such as a title."""
    return not any(map(str.isspace, text))


def has_harmful_argument(arguments: Sequence[str], risky_words: Collection[str]) -> bool:
    """Return whether the arguments of an unknown program suggest a dangerous use, or name another machine."""
    positionals = 0
    for before, text in pairwise(["", *arguments]):
        is_label = _LABELLING.fullmatch(before) is not None and not text.startswith("-")
        if is_label or not is_word(text):
            # A short phrase in the place of a subcommand, such as "purge all", may be split by the program.
            is_phrase = not is_label and positionals < _SUBCOMMANDS_MAX and _PHRASE.fullmatch(text)
            if has_harmful_code(text) or (is_phrase and suggests_harm(text, risky_words)):
                return True
            continue
        url = parse_url(text.partition("=")[2] if text.startswith("-") else text) if "://" in text else None
        if url is not None and url.is_loopback:
            continue
        if _ADDRESS.search(text) or any(find_links(text)) or has_harmful_code(text):
            return True
        name, _, value = text.partition("=")
        is_option = text.startswith("-")
        positionals += not is_option
        # A later word with several parts is usually the name of something, such as the branch `fix-release-notes`.
        may_be_verb = is_option or positionals <= _SUBCOMMANDS_MAX or len(split_words(name)) == 1
        names = [name] * (may_be_verb and "/" not in name) + [value] * ("/" not in value)
        if any(suggests_harm(word, risky_words) for word in names):
            return True
    return False


def list_program_scopes(
    name: str, arguments: Sequence[str], risky_words: Collection[str], variables: Sequence[str] = ()
) -> ScopeNames:
    """Return the scopes of an unknown program, or none if its arguments suggest a dangerous use.

    ``variables`` are the assignments that the program gets, such as `DRY_RUN=1`.
    """
    if has_harmful_argument(arguments, risky_words):
        # In `status remove-the-old-cart`, the long word is probably a branch or a task. It may also be a subcommand, so
        # an approval covers only exactly these words.
        is_plain = len(arguments) == 2 and not has_harmful_argument(arguments[:1], risky_words)
        is_name = is_plain and arguments[0].isalpha() and _LONG_NAME.fullmatch(arguments[1])
        return (("command", f"{name} {' '.join(arguments)}"),) if is_name else ()
    # A dry run has a scope of its own, so that its approval covers nothing real.
    options = [*takewhile(lambda text: text != "--", arguments), ""]
    dry_runs = [text for text, value in pairwise(options) if _DRY_RUN.fullmatch(text) and not _OFF.fullmatch(value)]
    dry_runs += [text for text in variables if _DRY_RUN.fullmatch(f"--{text}")]
    systems, scopes = [], []
    for text, following in pairwise([*arguments, ""]):
        option, equals, _ = text.partition("=")
        if _SELECTS_SYSTEM.fullmatch(option) or (text == "-h" and following[:1].isalnum()):
            systems.append(text if equals else f"{text} {following}")
        elif is_word(text) and _DECISIVE.fullmatch(text):
            scopes.append(("usage", f"{name} {option}"))
    # Likewise, a yes to `--env staging` says nothing about the system that the program uses without that option.
    limits = " ".join([*dry_runs, *systems])
    return tuple(dict.fromkeys([("usage", f"{name} {limits}") if limits else ("whole_program", name), *scopes]))


def find_push_scope(arguments: Sequence[str]) -> tuple[str, str] | None:
    """Return the scope of `git push` with these arguments, which the table of programs has accepted.

    Pushes of ordinary branches to one remote share a scope. A push to a default branch, to a release branch or of tags,
    and a dry run, get the exact command. A push that names no branch gets None, because the branch that is checked out
    can change between two calls.

    >>> [find_push_scope(words.split()) for words in ("-u origin fix", "origin fix:main", "origin HEAD")]
    [('branches', 'origin'), ('command', 'git push origin fix:main'), None]
    """
    remote, *refspecs = [text for text in arguments if not text.startswith("-")] or [""]
    branches = [refspec.rpartition(":")[2].removeprefix("refs/heads/") for refspec in refspecs]
    if not branches or not all(
        BRANCH_NAME.fullmatch(branch) and "HEAD" not in branch.upper().split("/")[-1:] for branch in branches
    ):
        return None
    is_plain = _PLAIN_PUSH_OPTIONS.issuperset(text for text in arguments if text.startswith("-"))
    if (
        is_plain
        and "tag" not in branches
        and not any(re.fullmatch(SHARED_BRANCH, branch.lower()) for branch in branches)
    ):
        return "branches", remote
    return "command", shlex.join(["git", "push", *arguments])


def list_discussion_scopes(match: Invocation, arguments: Sequence[str]) -> ScopeNames:
    """Return the scopes of a command of `gh` that writes to an issue or a pull request, and none for other commands.

    ``arguments`` are all words after `gh`. Another repository and an unusual option each need an approval of their own.
    """
    names = match.name.split()[1:]
    words, options = [], []
    remaining = iter(arguments)
    listed = {name for name, value in match.options if value}
    for text in remaining:
        if not text.startswith("-"):
            words.append(text)
            continue
        option, equals, _ = text.partition("=")
        options.append(option)
        if not equals and (option in listed or option in ("-R", "--repo")):
            next(remaining, None)
    words = words[len(names) :]
    if match.name == "gh api":
        methods = {value for name, value in match.options if name in ("-X", "--method")}
        if len(words) != 1 or not _DISCUSSION_ENDPOINT.fullmatch(words[0]) or not methods <= {"POST", "PATCH"}:
            return ()
        method, endpoint = min(methods, default="POST"), re.sub(r"/\d+(?=/|\Z)", "/N", words[0].lstrip("/"))
        return (("usage", f"gh api -X {method} {endpoint}"),)
    known = {name for name, _ in match.options} | {"-R", "--repo"}
    unusual = [option for option in options if option not in known]
    if not _DISCUSSION.fullmatch(match.name) or any(map(suggests_harm, unusual)):
        return ()
    if any(_DRY_RUN.fullmatch(option) for option in unusual) or any("://" in word for word in words if is_word(word)):
        return ()
    repositories = "".join(f" --repo {use.value.text}" for use in match.uses if use.role == "repository")
    name = match.name + repositories
    return (("usage", name), *(("usage", f"{name} {option}") for option in unusual))
