"""Two ready-made scanners for a worker: one finds names, and the other finds promises that no job supports.

Each needs an extra, which it imports only when it is used. See docs/guides/outbound.md.
"""

from sluicegate.scanners.presidio import PresidioScanner
from sluicegate.scanners.promises import PromiseScanner

__all__ = ["PresidioScanner", "PromiseScanner"]
