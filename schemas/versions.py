"""The versions of what steps compute. The log says which ones apply; see docs/upgrade.md."""

from typing import Final

FIRST_VERSION: Final = 1
"""Both versions of a log before its first `upgrade` command: those of release 0.3.0."""
LOGIC_VERSION: Final = 2
"""The newest logic that this build has. It keeps all earlier ones, so that `verify` can replay them.

Raise it once per release in which a schema changes, or a step gives other events for the same input, and put the new
behaviour under `if ctx.logic_version >= N`. Wording does not count.
"""
DETECTOR_VERSION: Final = 2
"""The version of the code and tables that read payloads and outputs: command parsers and output review.

Raise it once per release that changes them. A build has only this one, and takes earlier findings as recorded.
"""
MEMBER_ID_SUFFIX: Final = f".v{LOGIC_VERSION}.{DETECTOR_VERSION}"
"""How the `group.instance.id` of a step ends. So `sluicegate control upgrade` sees which build each one runs.

A client id would not do: Kafka keeps that of the first process when another comes back under the same instance id.
"""
