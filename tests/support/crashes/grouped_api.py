"""The command line, with agent APIs in a group of their own. Its arguments are ``GROUP run api ...``.

A test can then kill such an instance without disturbing the one that all tests share.
"""

from __future__ import annotations

import sys

from sluicegate.api.instances import placement
from sluicegate.cli import main as cli
from sluicegate.streams.contract.topics import to_kafka_name


def run_in_group(group: str) -> None:
    """Run the command line. An agent API shares its partitions only with the instances of this group."""
    placement.get_group_name = lambda settings: to_kafka_name(settings.tenant, f"api.{group}")
    cli.main()


def main() -> None:
    run_in_group(sys.argv.pop(1))
