"""Secrets in subscripts, setters, logins without a scheme, coloured text, and the last lines of a private key."""

from __future__ import annotations

import base64
import random
import textwrap
from typing import Final

import pytest

from tests.bench.honest.sources import VIEWS
from tests.support.review_views import HEX, PASSWORDS, RANDOM, leaking_views, leaves

KEY_LINES: Final = textwrap.wrap(base64.b64encode(random.Random(1).randbytes(200)).decode(), 64)
KEY_END: Final = "-----END RSA PRIVATE " + "KEY-----"
FORMS: Final = {
    "a subscript": [
        'os.environ["DB_PASSWORD"] = "@@"',
        "app.config['MAIL_PASSWORD'] = '@@'",
        "$config['db']['password'] = '@@';",
        "settings[:password] ||= '@@'",
        "$ENV{DB_PASSWORD} = '@@';",
        'config[["password"]] <- "@@"',
        'login[password]="@@"',
    ],
    "a setter": [
        'setenv("DB_PASSWORD", "@@", 1);',
        'os.Setenv("DB_PASS", "@@")',
        'System.setProperty("javax.net.ssl.keyStorePassword", "@@");',
        'env::set_var("DB_PASSWORD", "@@");',
        'props.put("password",\n    "@@");',
        "monkeypatch.setattr(settings, 'DB_PASSWORD', '@@')",
    ],
    "a login without a scheme": [
        "app:@@@tcp(db:3306)/app",
        'sql.Open("mysql", "app:@@@unix(/run/mysql.sock)/app")',
        'sql.Open("mysql", "app:@@@/shop")',
        "SNOWFLAKE_DSN=app:@@@account/shop",
        "jdbc:oracle:thin:app/@@@db:1521/x",
        "sqlplus -s app/@@@db",
    ],
    "colours": [
        "\x1b[01;31m\x1b[KDB_PASSWORD\x1b[m\x1b[K=@@",
        "\x1b[35m\x1b[K.env\x1b[m\x1b[K\x1b[36m\x1b[K:\x1b[m\x1b[KDB_\x1b[01;31m\x1b[KPASS\x1b[m\x1b[KWORD=@@",
        '\x1b[34;1m"password"\x1b[0m\x1b[1;39m: \x1b[0m\x1b[0;32m"@@"\x1b[0m',
        "\x1b[01;31m\x1b[KDB_PASSWORD=\x1b[m\x1b[K@@",
        "\x1b[38;2;249;38;114mpassword\x1b(B\x1b[m: @@",
    ],
}


@pytest.mark.parametrize("form", FORMS)
def test_a_password_does_not_leave_in_any_form(form: str) -> None:
    """Whatever it looks like, and in every view."""
    texts = [(template.replace("@@", secret, 1), secret) for template in FORMS[form] for secret in PASSWORDS]
    assert [(text, views) for text, secret in texts if (views := leaking_views(text, secret))] == []


@pytest.mark.parametrize(
    ("template", "secret"),
    [
        ('headers["X-API-Key"] = "@@"', HEX),
        ('secretKey := []byte("@@")', HEX),
        ('var jwtSecret = []byte("@@")', RANDOM),
        ('    password: str = Field(default="@@")', "vT9kq2LmZx81w"),
        ('    secret_key: SecretStr = Field("@@", min_length=8)', HEX),
        ('let password = String::from("@@");', "vT9kq2LmZx81w"),
        ("const apiKey = Buffer.from('@@', 'hex')", HEX),
        ('SECRET_KEY = env("SECRET_KEY", default="@@")', RANDOM),
        ('parser.add_argument("--password", type=str, default="@@")', "vT9kq2LmZx81w"),
        ("ENV['DEPLOY_TOKEN'] = '@@'", RANDOM),
        ('os.environ["MAPS_KEY"] = "@@"', RANDOM),
        ('os.environ["PASSPHRASE"] = "@@"', "correct horse battery staple"),
        ('header.Set("Cookie", "login=@@")', RANDOM),
        ('setenv("X_TOKEN", "@@", 1);', RANDOM),
        ('network={\n  psk="@@"\n}', "Gr4nite-Harbor7"),
        ("pre_shared_key: @@", "Gr4nite-Harbor7"),
        (f'Client("AC{HEX[::-1]}", "@@")', HEX),
        ("AKIA" + "Q4J7XW2MN5RTB3KD,@@", f"{RANDOM}/7bQ"),
    ],
)
def test_a_key_does_not_leave_in_these_forms(template: str, secret: str) -> None:
    """Also where only the identifier before it says what it is."""
    assert leaking_views(template.replace("@@", secret), secret) == []


@pytest.mark.parametrize(
    "text",
    [
        'os.environ["DB_PASSWORD"] = given\nconfig["password"] = "${DB_PASSWORD}"',
        "'password' => 'required|min:8|confirmed',\n'token' => 'nullable|string',\n'password' => 'hashed',",
        'password: "text",\npassword = Field(default="")\npassword = CharField("Password")',
        'password = forms.get("login2")\nadd_argument("--password-file", default="pw1.txt")',
        'errors["password"] = "mismatch"\nform["password"] = "Too short"',
        'row["password_policy"] = "strict-2"\nnames[password] = "known"',
        'os.Setenv("PWD", "/home/ann")\nparser.add_argument("password", "other")',
        'header.Set("Cookie", "name=doe2")\nnames.put("OAuth2AuthorizationFilter", "oauth2.request")',
        'setFieldError("password", "mismatch")',
        "\x1b[01;31m\x1b[KOLD_PASSWORD=\x1b[m\x1b[K\nPORT=80",
        'params["page_token"] = "' + RANDOM + '"',
        'fmt.Sprintf("%s:%s@tcp(%s)/%s", a, b, c, d)\nuser:password@tcp(db)/shop\nuser:pass@/shop',
        'dsn = f"{user}:{given}@tcp(db)"\nDSN=app:${DB_PASS}@tcp(db)\nsqlplus app/$PW@db',
        "\x1b[01;31m\x1b[KDB_PASSWORD\x1b[m\x1b[K=${GIVEN}\n\x1b[32mPASS\x1b[0m: test_login2.sh",
        f'pem = header +\n  encodedBodyOfTheKey +\n  "{KEY_END}"',
        "\n".join([*KEY_LINES, "-----END CERTIFICATE-----"]),
    ],
)
def test_these_forms_without_a_secret_are_left_alone(text: str) -> None:
    """Variables, placeholders, messages and public data."""
    assert [rest for view in VIEWS.values() if (rest := leaves(view(text))) != view(text)] == []


@pytest.mark.parametrize("line", ["{}", "{}\r", "    {}", "  41\u2192{}", "key.pem-7-{}", '  "{}\\n" +', "# {}"])
@pytest.mark.parametrize(
    "end", [[KEY_END], ["=Xk3q", "-----END PGP PRIVATE " + "KEY BLOCK-----"]], ids=["PEM", "with a checksum"]
)
def test_the_last_lines_of_a_private_key_do_not_leave(line: str, end: list[str]) -> None:
    """`tail`, or a reader with an offset, shows no BEGIN line. The text around the key stays."""
    text = "\n".join(["before", *map(line.format, [*KEY_LINES, *end]), "after"])
    assert [view for secret in KEY_LINES for view in leaking_views(text, secret)] == []
    assert leaves(text).startswith("before\n")
    assert leaves(text).endswith("\nafter")


def test_the_last_lines_of_a_private_key_do_not_leave_as_a_list() -> None:
    """Some readers return each line as an entry."""
    assert leaves(["before", *KEY_LINES, KEY_END]) == ["before", *["[REDACTED]"] * len(KEY_LINES), KEY_END]
