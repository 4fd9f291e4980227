"""Choose a validator from a name: whether the name suggests a secret, and how strict the check must be. Pure.

A name is read word by word, so that `apiKeys` and `API_KEYS` are equal; `monkey` and `password_policy` are no secrets.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from sluicegate.policies.output.secret_validators import (
    NON_SECRET_WORDS,
    PASSWORD_WORDS,
    Span,
    is_generated,
    is_reference,
    marked_secret,
    password,
    password_not_command,
    password_not_words,
    random_key,
    random_text,
    secret,
    secret_by_key,
)

SecretValidator = Callable[[bytes, int, int], Span | None]

CACHED_NAME_CHARS_MAX: Final = 64
"""Longer names are not cached, so that the cache stays small."""

_SECRETS: Final = (
    "secret secrets secreto secreta segreto secrete credential credentials creds cookie cookies authorization apikey "
    "apikeys"
).split()
_SECRET_KEY_PREFIXES: Final = frozenset(
    "api access private auth signing encryption master secret account deploy shared preshared jwt".split()
)
_SECRET_TOKEN_PREFIXES: Final = frozenset("api access auth refresh bearer bot secret session service deploy".split())
_IGNORED_SUFFIXES: Final = frozenset("value text plain string".split())
_SECRET_WORDS: Final = frozenset([*PASSWORD_WORDS, *_SECRETS])
NON_SECRET_FIELDS: Final = frozenset(
    "type kind name user username login id email scope scopes url uri host port path domain realm region method "
    "enabled expires expiry created updated version provider description label namespace status algorithm alg "
    "issuer".split()
)
"""Names below `credentials` and the like whose values are no secrets."""
_METADATA_WORDS: Final = NON_SECRET_FIELDS | frozenset(
    "ids ref refs arn file files filename dir folder endpoint audience source store length size count counts limit "
    "policy rule rules encryption hint reset required changed rotated rotation expiration at date time ttl age hash "
    "digest checksum fingerprint field format prefix suffix pattern regex index usage used cost manager santa".split()
)
"""Suffixes that turn a secret's name into metadata about the secret: `secret_name`, `token_count`."""
_PUBLIC_PREFIXES: Final = frozenset(
    "page next prev previous cursor pagination continuation continue resume sync start end stop first last public max "
    "min total prompt completion input output special eos bos pad unk sep cls mask idempotency fencing".split()
)
"""Words before `token` and `key` that mark it as public: `next_page_token`."""
_LOOKUP_KEYS: Final = _PUBLIC_PREFIXES | frozenset(
    "cache primary foreign partition sort row object s3 file hash index unique dedup dedupe lookup map item issue "
    "project routing message record group pub publishable site host verify verification websocket socket gpg "
    "ssh".split()
)
"""Words before `key` that mark it as a lookup key or as public."""
_SELDOM_SECRET: Final = frozenset("key keys pepper salt seed session sessionid sid pat jwt bearer hmac".split())
_OPTION_NAMES: Final = frozenset("credential credentials creds cookie cookies authorization secrets".split())
"""Names that also have options as their values: `credentials: include`."""
_MENTIONS: Final = _SECRET_WORDS | {"key", "keys", "token", "tokens", "auth", "psk"}
_SENTENCE_WORDS: Final = NON_SECRET_WORDS | frozenset(
    b"a an to of or in if be your this that use enter specify secrets credentials".split()
)
_NOT_INHERITING: Final = _METADATA_WORDS | frozenset(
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
"""Values of `type` that mark a secret: AWS SSM, Azure templates, Postman, 1Password, HTML forms."""
SECRET_DATA: Final = ("data", "stringData")
"""The fields of a Kubernetes Secret."""
VALUE_CHARS_MIN: Final = 4
_PACKAGE: Final = re.compile(r"(?:\A|/)node_modules/|\A@[a-z0-9-]+/|\A(?:github\.com|golang\.org|gopkg\.in)/")
"""A key of a lock file. Other paths may name a secret: `/shop/db/password`."""
_SPLIT: Final = re.compile(r"[A-Z]?[^\W_A-Z]+|[A-Z]+(?![a-z])", re.UNICODE)


def split_words(name: str) -> list[str]:
    """Split a name into lower-case words, without meaningless suffixes such as `value`."""
    words = [word.casefold() for word in _SPLIT.findall(name)]
    while words and words[-1] in _IGNORED_SUFFIXES:
        words.pop()
    return words


def choose_validator(name: str) -> SecretValidator | None:
    """Return the validator that a value under this name must pass to be a secret; None for other names.

    Under `DB_PASS` almost anything passes, under `apiKeys` what looks random, under `token` only what clearly does. A
    `password_policy` is about passwords and is no secret.
    """
    if name == "secureValue":  # Azure
        return password
    return _choose_cached(name) if len(name) <= CACHED_NAME_CHARS_MAX else _choose_for_name(name)


@lru_cache(maxsize=4096)
def _choose_cached(name: str) -> SecretValidator | None:
    """Choose the validator with a cache, for names that recur, as keys of documents do."""
    return _choose_for_name(name)


def _choose_for_name(name: str) -> SecretValidator | None:
    validator = None if _PACKAGE.search(name) else _choose_for_words(split_words(name))
    return password_not_command if validator is password and ":" in name else validator


def _choose_for_words(words: list[str]) -> SecretValidator | None:
    if not words:
        return None
    last, before = words[-1], words[-2] if len(words) > 1 else ""
    if last in ("key", "keys"):
        return secret_by_key if before in _SECRET_KEY_PREFIXES else None
    if last == "psk":  # a pre-shared key, which people often choose themselves
        return secret_by_key
    if last in ("token", "tokens"):
        return secret_by_key if before in _SECRET_TOKEN_PREFIXES else secret if len(words) == 1 else None
    if last in _OPTION_NAMES or (last == "secret" and before in ("tls", "existing", "pull")):
        return password_not_words
    return password if last in _SECRET_WORDS or "".join(words) in _SECRET_WORDS else None


def choose_assignment_validator(name: str) -> SecretValidator | None:
    """Return the validator for a value that is assigned to this name; None if the name suggests no secret.

    This also reads names that go on after a secret's word (`api_token_2`, `password_of_staging`) and tokens of anything
    (`travisToken`). So it is only for one value right beside its name, and the value must look random.
    """
    return _choose_assignment_cached(name[-CACHED_NAME_CHARS_MAX:])


@lru_cache(maxsize=4096)
def _choose_assignment_cached(name: str) -> SecretValidator | None:
    words = split_words(name)
    for length in range(len(words), 0, -1):
        if words[length - 1] in _METADATA_WORDS:
            return None
        validator = _choose_for_words(words[:length])
        if validator is not None or words[length - 1] in ("auth", "token", "tokens"):
            is_certain = validator is secret_by_key and length == len(words)
            return None if not _PUBLIC_PREFIXES.isdisjoint(words[:length]) else secret_by_key if is_certain else secret
    if not words or words[-1] not in _SELDOM_SECRET or not _LOOKUP_KEYS.isdisjoint(words):
        return None
    return random_key if words[-1] == "pepper" or (len(words) > 1 and words[-1] == "key") else random_text


def choose_record_validator(name: str) -> SecretValidator | None:
    """Return the validator for a name that is in a field of its own: `{"name": "DB_PASS", "value": ...}`."""
    return choose_validator(name) or choose_assignment_validator(name)


def choose_child_validator(parent: str, validator: SecretValidator, name: str) -> SecretValidator | None:
    """Return the validator for a field or unnamed list item under the name ``parent``, which has ``validator``."""
    if validator is marked_secret:
        return validator
    if by_name := choose_validator(name):
        return by_name
    if not _NOT_INHERITING.isdisjoint(split_words(name)[-1:]):
        return None
    # Below `secret`, manifests say where one is. `pass` is also a verb.
    return (
        password_not_words
        if parent.casefold().endswith(("secret", "pass")) and normalize_field_name(name) not in VALUE_FIELDS
        else validator
    )


def mentions_secret(name: str) -> bool:
    """Whether one of a name's words is a word for a secret."""
    return not _MENTIONS.isdisjoint(split_words(name))


def normalize_field_name(name: str) -> str:
    """Return a field name in lower case and without `_` and `-`, as the lists above spell it."""
    return name.lower().replace("_", "").replace("-", "")


def is_secret(value: str, validator: SecretValidator = password) -> bool:
    """Check that a value passes the validator and is no placeholder, reference, sentence or word like `none`."""
    content = value.strip().strip("\"'`").encode("utf-8", "replace")
    if validator not in (random_key, random_text) and is_generated(value.encode("utf-8", "replace")):
        return True
    if validator is not marked_secret:
        if len(value.strip()) < VALUE_CHARS_MIN or content.startswith(b"[REDACTED") or is_reference(content):
            return False
        if len(words := content.lower().split()) > 1:
            common = NON_SECRET_WORDS if content.islower() else _SENTENCE_WORDS
            if validator in (random_key, random_text) or any(word.strip(b".,:;!?") in common for word in words):
                return False
            validator = password_not_command if validator in (password_not_words, password_not_command) else password
    return validator(content, 0, len(content)) is not None
