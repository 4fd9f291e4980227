"""Decide from a name whether its value may be a secret, and how strictly the value must be checked. Pure.

A password such as `hunter2` has no format that a pattern could find. Only its name reveals it. But if every name with
`key` or `password` in it counted, review would also redact harmless settings. This module chooses a validator from
`secret_validators` for each name, or None if the name suggests no secret.

    >>> is_secret("hunter2", choose_validator("DB_PASS"))
    True
    >>> is_secret("hunter2", choose_validator("token"))  # a token must look random
    False
    >>> choose_validator("password_policy") is None
    True

A name is read word by word, so `apiKeys` and `API_KEYS` are the same name, and `monkey` does not contain `key`.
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
_NON_SECRET_KEY_PREFIXES: Final = _PUBLIC_PREFIXES | frozenset(
    "cache primary foreign partition sort row object s3 file hash index unique dedup dedupe lookup map item issue "
    "project routing message record group pub publishable site host verify verification websocket socket gpg "
    "ssh".split()
)
"""Words before `key` that mark it as a lookup key or as public."""
_SELDOM_SECRET: Final = frozenset("key keys pepper salt seed session sessionid sid pat jwt bearer hmac".split())
"""Last words of a name whose value counts as a secret only if it is clearly random."""
_OPTION_NAMES: Final = frozenset("credential credentials creds cookie cookies authorization secrets".split())
"""Names that also have options as their values: `credentials: include`."""
_MENTIONS: Final = _SECRET_WORDS | {"key", "keys", "token", "tokens", "auth", "psk"}
_SENTENCE_WORDS: Final = NON_SECRET_WORDS | frozenset(
    b"a an to of or in if be your this that use enter specify secrets credentials".split()
)
"""Words that show a value to be a sentence, such as "Enter your password", and not a passphrase."""
_NOT_INHERITING: Final = _METADATA_WORDS | frozenset(
    "annotations labels title summary message help error integrity resolved "
    "license mode image needs uses run on pointer".split()
)
"""Last words of field names that stay harmless below a secret's name, such as `labels` below `secrets`."""

HINT: Final = "|".join(sorted(_MENTIONS | {"mot.de.passe", "securevalue"}))
"""A pattern for the words that suggest a secret. `text_secrets` uses it to find the lines that are worth parsing."""
NAME_FIELDS: Final = tuple(
    "name key header field variable env label parameterkey parametername optionname option_name".split()
)
"""Fields that hold the name in a record such as `{"name": "DB_PASS", "value": "hunter2"}`."""
VALUE_FIELDS: Final = tuple("value values val content default defaultvalue currentvalue parametervalue".split())
"""Fields that hold the value in such a record."""
MARK_FIELDS: Final = tuple("sensitive secret secured masked concealed confidential noecho".split())
"""Flags that declare the value beside them secret, as in Terraform, Azure, GitLab and Bitbucket.

A flag may also have the prefix `is`, as in `"isSecret": true`.
"""
SECRET_TYPES: Final = tuple("securestring secureobject secret_text secret sensitive concealed password".split())
"""Values of `type` that mark a secret: AWS SSM, Azure templates, Postman, 1Password, HTML forms."""
SECRET_DATA: Final = ("data", "stringData")
"""The fields of a Kubernetes Secret."""
VALUE_CHARS_MIN: Final = 4
_PACKAGE: Final = re.compile(r"(?:\A|/)node_modules/|\A@[a-z0-9-]+/|\A(?:github\.com|golang\.org|gopkg\.in)/")
"""Matches a package name in a lock file: `node_modules/cookie`, `@types/cookie`.

Other paths, such as `/shop/db/password`, may name a secret.
"""
_NAME_WORD: Final = re.compile(r"[A-Z]?[^\W_A-Z]+|[A-Z]+(?![a-z])", re.UNICODE)
"""Matches one word of a name in any naming style, such as `api`, `Key` or `DB`."""


def split_words(name: str) -> list[str]:
    """Split a name into lower-case words, without meaningless suffixes such as `value`."""
    words = [word.casefold() for word in _NAME_WORD.findall(name)]
    while words and words[-1] in _IGNORED_SUFFIXES:
        words.pop()
    return words


def choose_validator(name: str) -> SecretValidator | None:
    """Return the validator that a value under this name must pass to be a secret, or None for other names.

    Almost any value under `DB_PASS` is a secret. A value under `apiKeys` must look random. A value under `token` must
    look random too, and must not be a UUID. A `password_policy` describes passwords and is not a secret.
    """
    if name == "secureValue":  # Azure
        return password
    return _choose_cached(name) if len(name) <= CACHED_NAME_CHARS_MAX else _choose_for_name(name)


@lru_cache(maxsize=4096)
def _choose_cached(name: str) -> SecretValidator | None:
    """Choose the validator with a cache, for names that recur, as keys of documents do."""
    return _choose_for_name(name)


def _choose_for_name(name: str) -> SecretValidator | None:
    if _PACKAGE.search(name):
        return None
    validator = _choose_for_words(split_words(name))
    if validator is password and ":" in name:  # it may be a script in package.json, such as `test:password`
        return password_not_command
    return validator


def _choose_for_words(words: list[str]) -> SecretValidator | None:
    """Choose the validator from the end of a name, because the last word says what the value is."""
    if not words:
        return None
    last = words[-1]
    previous = words[-2] if len(words) > 1 else ""
    if last in ("key", "keys"):
        return secret_by_key if previous in _SECRET_KEY_PREFIXES else None
    if last == "psk":  # a pre-shared key, which people often choose themselves
        return secret_by_key
    if last in ("token", "tokens"):
        if previous in _SECRET_TOKEN_PREFIXES:
            return secret_by_key
        return secret if len(words) == 1 else None
    # In Kubernetes, `existingSecret: shop-db` gives the name of a secret and not its value.
    may_refer_to_secret = last == "secret" and previous in ("tls", "existing", "pull")
    if last in _OPTION_NAMES or may_refer_to_secret:
        return password_not_words
    if last in _SECRET_WORDS or "".join(words) in _SECRET_WORDS:  # joined, `mot_de_passe` is in the list too
        return password
    return None


def choose_assignment_validator(name: str) -> SecretValidator | None:
    """Return the validator for a value that is assigned to this name, or None if the name suggests no secret.

    This accepts more names than `choose_validator`: names that continue after the secret's word (`api_token_2`,
    `password_of_staging`), and tokens with any prefix (`travisToken`). To make up for that, the value must look
    random. Use it only for a single value directly beside its name.
    """
    return _choose_assignment_cached(name[-CACHED_NAME_CHARS_MAX:])


@lru_cache(maxsize=4096)
def _choose_assignment_cached(name: str) -> SecretValidator | None:
    words = split_words(name)
    # Drop words from the end until the rest names a secret: `api_token_2` is read as `api_token`.
    for length in range(len(words), 0, -1):
        first_words = words[:length]
        if first_words[-1] in _METADATA_WORDS:
            return None
        validator = _choose_for_words(first_words)
        if validator is None and first_words[-1] not in ("auth", "token", "tokens"):
            continue
        if not _PUBLIC_PREFIXES.isdisjoint(first_words):
            return None
        if validator is secret_by_key and length == len(words):
            return secret_by_key
        return secret
    if not words or words[-1] not in _SELDOM_SECRET or not _NON_SECRET_KEY_PREFIXES.isdisjoint(words):
        return None
    is_qualified_key = len(words) > 1 and words[-1] == "key"  # such as `maps_key`
    if is_qualified_key or words[-1] == "pepper":
        return random_key
    return random_text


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
    # The fields below `secret` in a manifest usually say where the secret is stored, and `pass` is also a verb.
    is_parent_ambiguous = parent.casefold().endswith(("secret", "pass"))
    if is_parent_ambiguous and normalize_field_name(name) not in VALUE_FIELDS:
        return password_not_words
    return validator


def mentions_secret(name: str) -> bool:
    """Whether one of a name's words is a word for a secret."""
    return not _MENTIONS.isdisjoint(split_words(name))


def normalize_field_name(name: str) -> str:
    """Return a field name in lower case and without `_` and `-`, as the lists above spell it."""
    return name.lower().replace("_", "").replace("-", "")


def is_secret(value: str, validator: SecretValidator = password) -> bool:
    """Check that a value passes the validator and is no placeholder, reference, sentence or word like `none`."""
    content = value.strip().strip("\"'`").encode("utf-8", "replace")
    must_be_random = validator in (random_key, random_text)
    if not must_be_random and is_generated(value.encode("utf-8", "replace")):
        return True
    if validator is marked_secret:
        return marked_secret(content, 0, len(content)) is not None
    if len(value.strip()) < VALUE_CHARS_MIN or content.startswith(b"[REDACTED") or is_reference(content):
        return False
    words = content.lower().split()
    if len(words) > 1:
        # Several words are either a sentence or a passphrase. A passphrase is usually in lower case, so it takes a
        # more telling word to rule out a lower-case value.
        sentence_words = NON_SECRET_WORDS if content.islower() else _SENTENCE_WORDS
        if must_be_random or any(word.strip(b".,:;!?") in sentence_words for word in words):
            return False
        may_be_command = validator in (password_not_words, password_not_command)
        validator = password_not_command if may_be_command else password
    return validator(content, 0, len(content)) is not None
