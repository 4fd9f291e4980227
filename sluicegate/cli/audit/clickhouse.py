"""The command `sluicegate clickhouse plan`, which prints the SQL that prepares your own ClickHouse server."""

from __future__ import annotations

import secrets

import typer

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output

app = typer.Typer(no_args_is_help=True, help="Prepare your own ClickHouse server.")


@app.command()
def plan(as_json: JsonOption = False) -> None:
    """Print the SQL that creates this tenant's database, user, roles, limits and row policies.

    Give the SQL to the administrator of your ClickHouse server. Running it twice is safe. The user is taken from the
    setting `clickhouse_dsn`, and only a salted hash of the password is printed. The projector creates the tables later.
    This command does not connect to any server.
    """
    from sluicegate.processors.clickhouse.server_plan import plan_server

    out = Output(as_json)
    statements = plan_server(load_settings(), secrets.token_hex(16))
    out.print_json({"statements": statements})
    for statement in statements:
        out.say(f"{statement};")
