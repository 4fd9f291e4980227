"""ClickHouse's own HTTP server, from chdb, with the users that `sluicegate clickhouse plan` would make.

    python clickhouse_server.py FOLDER HOST:PORT PLAN.sql

This build cannot store what `CREATE USER` makes, so the plan's statements are translated into its file of users, which
it enforces in the same way. Replicated tables can be made, but stay read-only.
"""

from __future__ import annotations

import re
import signal
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from sluicegate.processors.clickhouse.embedded import DEFAULT_USER, run_listener
from sluicegate.processors.clickhouse.tables import EVENTS, JOB_STATES, get_tables

PASSWORD: Final = "secret"  # of every user that is not in the plan
SECTIONS: Final = """
<zookeeper><implementation>testkeeper</implementation></zookeeper>
<macros><shard>1</shard><replica>a</replica></macros>
<default_replica_path>/tables/{{database}}/{{table}}</default_replica_path>
<profiles><default/>{profiles}</profiles><quotas>{quotas}</quotas><users>{users}</users>"""


def _to_elements(pairs: Iterable[tuple[str, str]]) -> str:
    return "".join(f"<{name}>{value}</{name}>" for name, value in pairs)


def _build_user(name: str, login: str, role: str, grants: Iterable[str], more: str = "") -> str:
    queries = _to_elements(("query", grant) for grant in grants)
    return f"<{name}>{login}<profile>{role}</profile><grants>{queries}</grants>{more}</{name}>"


def build_sections(plan: str = "") -> str:
    """The configuration. It has the user `admin`; with a plan also its user, the auditor `ada`, and `outsider`.

    `outsider` may read every database, and has no role of the tenant.
    """
    login, profiles, quotas = f"<password>{PASSWORD}</password>", [], []
    users = [DEFAULT_USER, _build_user("admin", login, "default", ["GRANT ALL ON *.*"])]
    for role, settings in re.findall(r"^CREATE ROLE .*`(.+)` SETTINGS (.*)", plan, re.MULTILINE):
        limits = re.findall(r"(\w+) = (\d+) CONST", settings)
        constants = _to_elements((name, "<const/>") for name, _ in limits)
        profiles.append((role, f"{_to_elements(limits)}<constraints>{constants}</constraints>"))
        quota = "".join(re.findall(rf"^CREATE QUOTA .* 1 hour MAX (.*) TO `{role}`", plan, re.MULTILINE))
        interval = _to_elements([("duration", "3600"), *re.findall(r"(\w+) = (\d+)", quota)])
        quotas.append((role, f"<interval>{interval}</interval>"))
        grants = re.findall(rf"^(GRANT .* ON .*) TO `{role}`", plan, re.MULTILINE)
        name, own_login = "ada", login
        if role.endswith("_projectors"):
            ((name, digest, salt),) = re.findall(r"CREATE USER .*`(.+)` IDENTIFIED .* BY '(\w+)' SALT '(\w*)'", plan)
            # The file has no place for a salt.
            own_login = "<no_password/>" if salt else f"<password_sha256_hex>{digest}</password_sha256_hex>"
        users.append(_build_user(name, own_login, role, grants, f"<quota>{role}</quota>"))
    for database, condition in re.findall(r"POLICY .* ON `(.+)`\.\* USING (\d) AS RESTRICTIVE TO ALL EXCEPT", plan):
        tables = [EVENTS, JOB_STATES, *(table.name for table in get_tables().values())]
        filters = _to_elements([(database, _to_elements((table, f"<filter>{condition}</filter>") for table in tables))])
        users.append(
            _build_user("outsider", login, "default", ["GRANT SELECT ON *.*"], f"<databases>{filters}</databases>")
        )
    return SECTIONS.format(profiles=_to_elements(profiles), quotas=_to_elements(quotas), users="".join(users))


@contextmanager
def running_server(folder: Path, plan: str = "") -> Iterator[str]:
    """Run a server on loopback; yield its DSN with `{}` in place of the user."""
    with run_listener(folder, build_sections(plan)) as port:
        yield f"http://{{}}:{PASSWORD}@127.0.0.1:{port}"


def serve(folder: str, address: str, plan: str) -> None:
    """Run a server at an address until SIGTERM, as a container does."""
    host, _, port = address.partition(":")
    (overrides := Path(folder, "config.d")).mkdir(parents=True, exist_ok=True)
    listen = f'<listen_host replace="1">{host}</listen_host><http_port replace="1">{port}</http_port>'
    (overrides / "listen.xml").write_text(f"<clickhouse>{listen}</clickhouse>")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with run_listener(Path(folder), build_sections(Path(plan).read_text())):
        signal.pause()


if __name__ == "__main__":
    serve(*sys.argv[1:])
