"""How well the gate oversees a support agent: twelve cases, recorded writes and replies, and the cost of a lookup."""

import sys

from tests.bench.checkout import ROOT

# These measurements use `examples/shop`. Under pytest the folder is on the path already, but not under `make bench`.
sys.path.append(str(ROOT / "examples"))
