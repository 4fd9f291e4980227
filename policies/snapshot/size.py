"""Check that a policy fits into the records in which it is published. Pure.

`policy check` and every command that publishes use the same check, so a policy that passes the check can be published.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.files.faults import Fault
from sluicegate.policies.documents.models import get_file_stem
from sluicegate.policies.snapshot.agent_parts import read_entries
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.snapshot_parts import DOCUMENTS_BYTES_MAX

_PUBLIC_KEY_BYTES: Final = len(f'"public_key":"{"=" * 44}",')


def find_size_faults(bundle: Bundle, *, adds_keys: bool) -> list[Fault]:
    """Return a fault for each record of a policy that Kafka would refuse.

    ``adds_keys`` leaves room for the public keys that publishing adds to people who have none.
    """
    rules, *agent_parts = [part or "" for part in bundle.parts] or [bundle.published]
    agents_file = next((file for file in bundle.documents if get_file_stem(file) == "agents"), "")
    limit = f"at most {DOCUMENTS_BYTES_MAX:,} can be published"
    faults = []
    keyless_people = sum(person.public_key is None for person in bundle.reviewers.people) if adds_keys else 0
    keyless_models = sum(model.public_key is None for model in bundle.reviewers.models) if adds_keys else 0
    rules_bytes = len(rules.encode()) + (keyless_people + keyless_models) * _PUBLIC_KEY_BYTES
    if rules_bytes > DOCUMENTS_BYTES_MAX:
        files = [file for file in bundle.documents if not (agent_parts and file == agents_file)]
        largest = max(files, key=lambda file: len(msgspec.json.encode(bundle.documents[file])), default=agents_file)
        subject = "without its agents, the policy" if agent_parts else "the policy"
        message = f"{subject} has {rules_bytes:,} bytes as JSON, but {limit}"
        faults.append(Fault(largest, 1, 1, "", message, "shorten this file, which is the largest"))
    for part in agent_parts:
        if len(part.encode()) > DOCUMENTS_BYTES_MAX:
            agent_id = read_entries(part)[-1]["id"]  # a large entry always ends its part
            message = f"the entry of `{agent_id}` needs a record of {len(part.encode()):,} bytes, but {limit}"
            faults.append(Fault(agents_file, 1, 1, agent_id, message, "shorten that entry"))
    if agent_parts and len(bundle.published.encode()) > DOCUMENTS_BYTES_MAX:
        message = f"the list of the policy's parts and workflows has {len(bundle.published):,} bytes, but {limit}"
        faults.append(Fault(agents_file, 1, 1, "", message, "list fewer workflows"))
    return faults
