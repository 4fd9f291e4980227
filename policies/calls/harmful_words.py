"""Recognise names and texts that suggest a dangerous call, in programs and tools that no table describes. Pure.

One approval can cover an unknown program for a whole conversation. It must not cover the uses that delete, pay, send
data, read secrets or change a live system. Their names are all that the gate can go by:

    >>> [suggests_harm(name) for name in ("list", "cache:purge", "kill-session", "sendEmail", "skills")]
    [False, True, True, True, False]

A word that is missing here lets a call run under an approval that a person has given for its program or tool. A word
that is here by mistake only causes a question.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

_HARMFUL_WORDS: Final = frozenset(
    # deleting and stopping
    "abort ban clean cleanup del disable discard down drain evict expire force gc halt hard obliterate reboot "
    "restart rm rmall rmdir rmi rmrf rmtree scrub sdel shutdown stop suspend trash unset void zap "
    # sending
    "email forward mail notify post reply sms submit tweet "
    # paying
    "buy charge money sell trade wire "
    # secrets and rights
    "auth chmod chown grant key keys login ssh sudo token tokens vault "
    # live systems
    "apply live prod production promote provision rollback rollout scale".split()
)
_HARMFUL_STEM: Final = re.compile(
    r"delet|remov|destr[ou]|purg|prune|wipe|erase|nuke|uninstall|truncat|terminat|shred|unlink|teardown|revok|cancel"
    r"|expung|decommis|deprovis|failover"
    r"|overwrit|deploy|publish|upload|transfer|refund|checkout|purchas|withdraw|passw|secret|credential"
    r"|\A(?:drop(?!down)|flush|kill|send|invite|share(?!d)|reset|merge|push|pay(?!load)|clear)"
)
"""Finds the stems that also count inside a longer word, because a job topic has `deleteRepo` as `deleterepo`."""
LIVE_SYSTEMS: Final = frozenset(
    "ansible argocd aws az azure bq cdk cloudflare consul docker doctl eksctl etcdctl fastly firebase flux fly flyctl "
    "gcloud gcp gsutil hcloud helm heroku k8s kafka kubectl kubernetes linode mongo mongosh mysql netlify nomad oc "
    "paypal podman psql pulumi railway redis render salt sam serverless sls sqlcmd stripe supabase systemctl terraform "
    "terragrunt tofu vercel wrangler".split()
)
"""Programs and servers that exist to operate a live system, a database or payments."""
_HARMFUL_TEXT: Final = re.compile(
    r"\A\s*(?:rm|sudo|curl|wget|dd|shred)\s|\bDETACH\s+DELETE\b|\A\s*mutation\b[^{\n]*\{"
    r"|(?:[;&|(]|\$\()\s*(?:rm|sudo|sh|bash|curl|wget|dd|mv|shred)\s"
    r"|(?i:\b(?:drop|truncate|alter)\s+(?:table|database|schema)\b|\bdelete\s+from\b|\bupdate\s+\S+\s+set\b)"
)


def split_words(name: str) -> list[str]:
    """Return the words of a name in lower case: `db:dropAll` gives `db`, `drop` and `all`."""
    return [word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)]


def suggests_harm(name: str, risky_words: Collection[str] = ()) -> bool:
    """Return whether a word in the name of a subcommand, an option or a tool suggests a dangerous call.

    ``risky_words`` are further such words, from the table of programs.
    """
    if not name.isascii():  # other letters can imitate any word
        return True
    return any(
        word in _HARMFUL_WORDS or word in risky_words or _HARMFUL_STEM.search(word) for word in split_words(name)
    )


def names_live_system(name: str) -> bool:
    """Return whether the name of a program, a server or a tool has a word such as `kubectl` or `stripe`."""
    return not LIVE_SYSTEMS.isdisjoint(re.findall(r"[a-z0-9]+", name.lower()))


def has_harmful_code(text: str) -> bool:
    """Return whether a text has a shell command or an SQL statement that plainly destroys or sends something."""
    return _HARMFUL_TEXT.search(text) is not None
