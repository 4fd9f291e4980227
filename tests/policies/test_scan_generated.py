"""Generated passwords with punctuation do not get through review. `make bench BENCH=passwords` measures many more."""

from __future__ import annotations

import json
from collections import Counter

import pytest

from bench.honest.alterations import review_document
from bench.passwords import FORMATS, GENERATORS, SEED, UNSEEN, VIEWS, has_leaked, run_trials

PASSWORDS = ('q7#<Vb"$x(2;', "${k9'T@w/?Zr]e", "ab(7\\K:`<m>4&", "[x8}Rw%;u,J*")


def test_at_most_one_password_in_a_hundred_leaks() -> None:
    """One password of each generator is tried in each format."""
    trials = list(run_trials(FORMATS | UNSEEN, SEED, 1))
    assert len(trials) == len(GENERATORS) * len(FORMATS | UNSEEN)
    assert Counter(trial.has_leaked for trial in trials)[True] <= len(trials) // 100


@pytest.mark.parametrize("view", VIEWS)
def test_a_password_that_looks_like_syntax_is_found_in_every_format(view: str) -> None:
    """These start like a placeholder or a call, or contain what usually ends a value."""
    results = (has_leaked(form, password, view) for form in (FORMATS | UNSEEN).values() for password in PASSWORDS)
    assert [text for text, is_left in results if is_left] == []


@pytest.mark.parametrize(
    "text",
    [
        "https://ci:[REDACTED]@git.corp.io/web.git https://a@b.io",
        "Server=db;Password=[REDACTED];Encrypt=yes",
        '{"password":"[REDACTED]","user":"shop"}',
        "connect(password='[REDACTED]', port=5432)",
        "<password>[REDACTED]</password><id>7</id>",
    ],
)
def test_the_text_around_a_password_stays(text: str) -> None:
    """The agent still needs the host and the other settings."""
    released = review_document(text.replace("[REDACTED]", "k(7#<Vb?$x[2")).document
    assert json.loads(released or b"") == text


@pytest.mark.parametrize(
    "text",
    [
        "postgres://shop:${PG_PW}@db/shop postgres://shop:{{creds.pg}}@db/shop",
        "https://cdn.corp.io:8443/a/B3x9qZ/logo@2x.png",
        "func read() {\n\tdst.SecretKey = binary.BigEndian.Uint32(src[4:])\n}",
        "def split(s):\n    login, pwd = s.split(b':', 1)\n",
        json.dumps({"content": 'println!("Got the token:\\n{:?}\\n", token);'}),
        "struct Config {\n    password: Option<Vec<u8>>,\n}",
    ],
)
def test_code_with_much_punctuation_is_no_password(text: str) -> None:
    """It has words, or is a well-formed expression."""
    assert review_document(text).decision == "ALLOW"
