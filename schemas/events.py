"""Re-export all event classes, and the enums and records that they are made of. `EVENT_TYPES` lists them by name."""

from typing import Final

from sluicegate.schemas.approval_events import *
from sluicegate.schemas.chain_events import *
from sluicegate.schemas.control_events import *
from sluicegate.schemas.desk_events import *
from sluicegate.schemas.job_events import *
from sluicegate.schemas.lookup_events import *
from sluicegate.schemas.permit_events import *
from sluicegate.schemas.probe_events import *
from sluicegate.schemas.records import *
from sluicegate.schemas.tree_events import *
from sluicegate.schemas.trust_events import *
from sluicegate.schemas.workflow_events import *

READING_EVENTS: Final = (Decision, Held, Compared, LookupAwaited)
"""The subclasses of `ReadingEvent`."""
EVENT_TYPES: Final[dict[str, type[Event]]] = {
    name: kind
    for name, kind in list(globals().items())
    if isinstance(kind, type) and issubclass(kind, Event) and not kind.__subclasses__()
}
"""Each event class by its name. Base classes such as `Journal` are left out, because they are never written."""
