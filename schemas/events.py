"""All event classes by name, and the enums and records that events are made of."""

from typing import Final

from sluicegate.schemas.approval_events import *
from sluicegate.schemas.control_events import *
from sluicegate.schemas.desk_events import *
from sluicegate.schemas.job_events import *
from sluicegate.schemas.permit_events import *
from sluicegate.schemas.records import *
from sluicegate.schemas.tree_events import *
from sluicegate.schemas.trust_events import *
from sluicegate.schemas.workflow_events import *

TITLED_EVENTS: Final = (Decision, Held, Compared)
"""One of these is the first event of each job, and the first after an edit. Each carries the job's current title."""
EVENT_TYPES: Final[dict[str, type[Event]]] = {
    name: kind
    for name, kind in list(globals().items())
    if isinstance(kind, type) and issubclass(kind, Event) and not kind.__subclasses__()
}
"""Each event class. A class that others inherit, like `Journal`, is not an event itself."""
