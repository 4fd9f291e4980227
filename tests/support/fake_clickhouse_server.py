"""ClickHouse's embedded engine behind its HTTP protocol, for machines that can get no server.

    python fake_clickhouse_server.py FOLDER HOST:PORT [PLAN.sql ROLE]

The engine cannot store users. But it enforces what a file says about its only one, so with a plan that user gets the
grants, limits and quota of ROLE. Passwords and row policies are ignored. Replicated tables can be made, but stay
read-only. This file imports nothing of ours, so that it runs alone in a container.
"""

from __future__ import annotations

import re
import signal
import sys
import tempfile
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, urlsplit

import chdb
from chdb.state import connect
from clickhouse_connect.driver._backend.chdb_backend import CHDB_TRANSPORT_SETTINGS, _decompress

CONFIG: Final = """<clickhouse>
<zookeeper><implementation>testkeeper</implementation></zookeeper>
<macros><shard>1</shard><replica>a</replica></macros>
<default_replica_path>/tables/{{database}}/{{table}}</default_replica_path>
<users_config>{path}</users_config>
<profiles><default/><role>{limits}<constraints>{constants}</constraints></role></profiles>
<quotas><default>{quota}</default></quotas>
<users><default><password/><profile>role</profile><quota>default</quota>{grants}</default></users>
</clickhouse>"""


def config(path: Path, plan: str = "", role: str = "") -> str:
    """The engine's configuration, with what the plan gives to the role."""
    mine = "\n".join([line for line in plan.splitlines() if f"`{role}`" in line])
    grants = "".join([f"<query>{item}</query>" for item in re.findall(r"^(GRANT .* ON .*) TO ", mine, re.MULTILINE)])
    limits = re.findall(r"(\w+) = (\d+) CONST", mine)
    quota = re.findall(r"(\w+) = (\d+)", "".join(re.findall(r"1 hour MAX .*", mine)))
    return CONFIG.format(
        path=path,
        limits=_elements(limits),
        constants=_elements([(name, "<const/>") for name, _ in limits]),
        quota=f"<interval><duration>3600</duration>{_elements(quota)}</interval>",
        grants=f"<grants>{grants}</grants>" if plan else "",
    )


def _elements(pairs: list[tuple[str, str]]) -> str:
    return "".join([f"<{name}>{value}</{name}>" for name, value in pairs])


def answer(store: str, asked: dict[str, str], body: bytes) -> bytes:
    """Run one request in a session of its own."""
    text = (asked.pop("query", "").encode() + b"\n" + body).lstrip()
    parameters = {name.removeprefix("param_"): asked.pop(name) for name in list(asked) if name.startswith("param_")}
    with closing(connect(store)) as session, tempfile.NamedTemporaryFile() as rows:
        session.query(f"USE `{asked['database']}`" if "database" in asked else "SET implicit_select = 0")
        if given := [f"{name} = '{value}'" for name, value in asked.items() if name not in CHDB_TRANSPORT_SETTINGS]:
            session.query(f"SET {', '.join(given)}")
        head, _, data = text.partition(b" FORMAT Native\n")
        if data and head.startswith(b"INSERT"):
            Path(rows.name).write_bytes(data)
            text = head + f" FROM INFILE '{rows.name}' FORMAT Native".encode()
        sql, _, form = text.decode().partition("\n FORMAT ")
        found = session.query(sql, form or "TabSeparated", params=parameters)
        return bytes(found.bytes())


def serve(folder: str, address: str, plan: str = "", role: str = "") -> None:
    """Print the port, and answer until SIGTERM."""
    path = Path(folder) / "config.xml"
    path.write_text(config(path, plan and Path(plan).read_text(), role))
    store = f"{folder}/data"

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.reply(200, b"Ok.\n")

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if self.headers.get("Transfer-Encoding"):
                while size := int(self.rfile.readline(), 16):
                    body += self.rfile.read(size + 2)[:size]
                self.rfile.readline()
            if packed := self.headers.get("Content-Encoding"):
                body = _decompress(body, packed)
            try:
                self.reply(200, answer(store, dict(parse_qsl(urlsplit(self.path).query, keep_blank_values=True)), body))
            except (RuntimeError, chdb.ChdbError) as error:
                self.reply(500, str(error).encode())

        def reply(self, status: int, content: bytes) -> None:
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

    host, _, port = address.partition(":")
    with (
        closing(connect(f"{store}?config-file={path}")),
        ThreadingHTTPServer((host, int(port)), Handler) as server,
    ):
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        print(server.server_port, flush=True)  # noqa: T201  # the parent process waits for this
        server.serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
