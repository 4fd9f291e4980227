"""What a name says about its value: whether it is a secret, and how sure that is. Pure.

A name is read word by word, so that `apiKeys` and `API_KEYS` say the same, and `monkey` and `password_policy` nothing.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from sluicegate.policies.output.secrecy import (
    NO_SECRET,
    PASSWORD_WORDS,
    Span,
    is_reference,
    marked,
    no_name,
    password,
    random_key,
    random_text,
    secret,
    secret_by_key,
)

Test = Callable[[bytes, int, int], Span | None]

KEPT_CHARS_MAX: Final = 64
"""Longer names are read each time, so that what is kept stays small."""

_SECRETS: Final = (
    "secret secrets secreto secreta segreto secrete credential credentials creds cookie cookies authorization apikey "
    "apikeys"
).split()
_KEYED: Final = frozenset("api access private auth signing encryption master secret account deploy".split())
_TOKENED: Final = frozenset("api access auth refresh bearer bot secret session service deploy".split())
_ENDINGS: Final = frozenset("value text plain string".split())
_WORDS: Final = frozenset([*PASSWORD_WORDS, *_SECRETS])
TELLING_NOTHING: Final = frozenset(
    "type kind name user username login id email scope scopes url uri host port path domain realm region method "
    "enabled expires expiry created updated version provider description label namespace status algorithm alg "
    "issuer".split()
)
"""Names below `credentials` and the like whose values are no secrets."""
_ABOUT: Final = TELLING_NOTHING | frozenset(
    "ids ref refs arn file files filename dir folder endpoint audience source store length size count counts limit "
    "policy rule rules encryption hint reset required changed rotated rotation expiration at date time ttl age hash "
    "digest checksum fingerprint field format prefix suffix pattern regex index usage used cost manager santa".split()
)
"""Words after a secret's word that turn to something about the secret: `secret_name`, `token_count`."""
_HARMLESS: Final = frozenset(
    "page next prev previous cursor pagination continuation continue resume sync start end stop first last public max "
    "min total prompt completion input output special eos bos pad unk sep cls mask idempotency fencing".split()
)
"""Words before `token` and `key` that say that anybody may know it: `next_page_token`."""
_LOOKUP_KEYS: Final = _HARMLESS | frozenset(
    "cache primary foreign partition sort row object s3 file hash index unique dedup dedupe lookup map item issue "
    "project routing message record group pub publishable site host verify verification websocket gpg ssh".split()
)
"""Words before `key` that say that it finds something, or that anybody may know it."""
_SELDOM_SECRET: Final = frozenset("key keys pepper salt seed session sessionid sid pat jwt bearer hmac psk".split())
_OFTEN_WORDS: Final = frozenset("credential credentials creds cookie cookies authorization secrets".split())
"""Names that also have options as their values: `credentials: include`."""
_MENTIONS: Final = _WORDS | {"key", "keys", "token", "tokens", "auth"}
_SENTENCE_WORDS: Final = NO_SECRET | frozenset(
    b"a an to of or in if be your this that use enter specify secrets credentials".split()
)
_NOT_INHERITING: Final = _ABOUT | frozenset(
    "annotations labels title summary message help error integrity resolved "
    "license mode image needs uses run on pointer".split()
)

HINT: Final = "|".join(sorted(_MENTIONS | {"mot.de.passe", "securevalue"}))
"""A pattern that every name of a secret contains."""
NAME_FIELDS: Final = tuple(
    "name key header field variable env label parameterkey parametername optionname option_name".split()
)
VALUE_FIELDS: Final = tuple("value values val content default defaultvalue currentvalue parametervalue".split())
MARK_FIELDS: Final = tuple("sensitive secret secured masked concealed confidential noecho".split())
"""Fields that mark the value beside them when they are true, also after `is`: Terraform, Azure, GitLab, Bitbucket."""
SECRET_TYPES: Final = tuple("securestring secureobject secret_text secret sensitive concealed password".split())
"""Values of `type` that do so: AWS SSM, Azure templates, Postman, 1Password, HTML forms."""
SECRET_DATA: Final = ("data", "stringData")
"""The fields of a Kubernetes Secret."""
VALUE_CHARS_MIN: Final = 4
_SPLIT: Final = re.compile(r"[A-Z]?[^\W_A-Z]+|[A-Z]+(?![a-z])", re.UNICODE)


def split_words(name: str) -> list[str]:
    """The words of a name in lower case, without endings that say nothing, such as `value`."""
    words = [word.casefold() for word in _SPLIT.findall(name)]
    while words and words[-1] in _ENDINGS:
        words.pop()
    return words


def proof_for(name: str) -> Test | None:
    """What a value must pass to be the secret that its name says it is; None if the name says none.

    Below `DB_PASS` almost anything is one, below `apiKeys` what looks random, below `token` only what surely does. A
    `password_policy` is about passwords and is none.
    """
    if name == "secureValue":  # Azure
        return password
    return _kept(name) if len(name) <= KEPT_CHARS_MAX else _proof(split_words(name))


@lru_cache(maxsize=4096)
def _kept(name: str) -> Test | None:
    """The same for names that may come again, as keys of documents do."""
    return _proof(split_words(name))


def _proof(words: list[str]) -> Test | None:
    if not words:
        return None
    last, before = words[-1], words[-2] if len(words) > 1 else ""
    if last in ("key", "keys"):
        return secret_by_key if before in _KEYED else None
    if last in ("token", "tokens"):
        return secret_by_key if before in _TOKENED else secret if len(words) == 1 else None
    if last in _OFTEN_WORDS or (last == "secret" and before in ("tls", "existing", "pull")):
        return no_name
    return password if last in _WORDS or "".join(words) in _WORDS else None


def proof_beside(name: str) -> Test | None:
    """What a value must pass to be a secret when it is assigned to this name; None if it is none.

    This also reads names that go on after a secret's word (`api_token_2`, `password_of_staging`) and tokens of anything
    (`travisToken`). So it is only for one value right beside its name, and the value must look random.
    """
    return _kept_beside(name[-KEPT_CHARS_MAX:])


@lru_cache(maxsize=4096)
def _kept_beside(name: str) -> Test | None:
    words = split_words(name)
    for place in range(len(words), 0, -1):
        if words[place - 1] in _ABOUT:
            return None
        proof = _proof(words[:place])
        if proof is not None or words[place - 1] in ("auth", "token", "tokens"):
            known = proof is secret_by_key and place == len(words)
            return None if not _HARMLESS.isdisjoint(words[:place]) else secret_by_key if known else secret
    if not words or words[-1] not in _SELDOM_SECRET or not _LOOKUP_KEYS.isdisjoint(words):
        return None
    return random_key if words[-1] in ("pepper", "psk") or (len(words) > 1 and words[-1] == "key") else random_text


def proof_of_record(name: str) -> Test | None:
    """The same for a name that stands in a field of its own: `{"name": "DB_PASS", "value": ...}`."""
    return proof_for(name) or proof_beside(name)


def proof_below(above: str, test: Test, name: str) -> Test | None:
    """The same for a field, or a list's entry without a name, below the name ``above`` whose proof is ``test``."""
    if test is marked:
        return test
    if own := proof_for(name):
        return own
    if not _NOT_INHERITING.isdisjoint(split_words(name)[-1:]):
        return None
    # Below `secret`, manifests say where one is. `pass` is also a verb.
    return no_name if above.casefold().endswith(("secret", "pass")) and plain(name) not in VALUE_FIELDS else test


def mentions_secret(name: str) -> bool:
    """Whether one of a name's words is a word for a secret."""
    return not _MENTIONS.isdisjoint(split_words(name))


def plain(name: str) -> str:
    """A field's name as the lists of fields above spell it."""
    return name.lower().replace("_", "").replace("-", "")


def is_secret(value: str, test: Test = password) -> bool:
    """Whether a text under such a name is one: not a placeholder, a reference, a word like `none`, or a sentence."""
    content = value.strip().strip("\"'`").encode("utf-8", "replace")
    if test is not marked:
        if len(value.strip()) < VALUE_CHARS_MIN or content.startswith(b"[REDACTED") or is_reference(content):
            return False
        if len(words := content.lower().split()) > 1:
            common = NO_SECRET if content.islower() else _SENTENCE_WORDS
            if test in (random_key, random_text) or any(word.strip(b".,:;!?") in common for word in words):
                return False
            test = password
    return test(content, 0, len(content)) is not None
