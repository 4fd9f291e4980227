"""The version numbers of what the processors' steps compute. See docs/operations/upgrade.md.

`verify` replays old records, so it must know how the steps behaved when they wrote them. Each journal event therefore
records a logic version and a detector version. The constants here are the newest versions that this build has, and the
log says which versions apply.
"""

from typing import Final

FIRST_VERSION: Final = 1
"""Both versions of a log before its first `upgrade` command: those of release 0.5.0."""
LOGIC_VERSION: Final = 1
"""The newest logic that this build has. It keeps all earlier ones, so that `verify` can replay them.

Raise it once per release in which a schema changes, or a step gives other events for the same input, and put the new
behaviour under `if ctx.logic_version >= N`. Wording does not count.
"""
DETECTOR_VERSION: Final = 1
"""The version of the code and tables that read payloads and outputs: command parsers and output review.

Raise it once per release that changes them. A build contains only its own detectors, so a replay accepts the findings
of other detector versions as they were recorded.
"""
MEMBER_ID_SUFFIX: Final = f".v{LOGIC_VERSION}.{DETECTOR_VERSION}"
"""The end of each step's `group.instance.id`, from which `sluicegate control upgrade` learns the step's versions.

The client id cannot be used for this: when a new process takes over an instance id, Kafka keeps the old client id.
"""
