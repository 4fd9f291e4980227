"""A literal can be a secret; a name, type, call or placeholder cannot. Each case in every view that agents get."""

from __future__ import annotations

import json
import textwrap
from typing import Any, Final

import pytest
import yaml

from sluicegate.policies.output.review import review
from sluicegate.policies.output.validators import _IBAN_CHARS
from tests.bench.honest.sources import VIEWS
from tests.support.effort import sample_cases
from tests.support.review_views import HEX, PASSWORDS, POLICY, RANDOM, UUID, leaking_views, leaves

HONEST: Final = (
    *(f'{{"password": "{label}"}}' for label in ("Mot de passe", "Contraseña", "Пароль", "パスワード")),
    '{"password": "Nouveau mot de passe"}',
    "DB_PASSWORD: ${DB_PASSWORD:?required}\nAPI_TOKEN: ${API_TOKEN:?set-it-in-the-env-file}",
    "STRIPE_KEY=sk_test_" + "x" * 24,
    'client.login("ann", password) or session.login("ann", "password")',
    "apiKey: 'Clé API'",
    '{"Contents": [{"Key": "uploads/9fK2mQ7xLp4Zr8Tb1Nc6Vd3H.png"}]}',
    "if not api_key:\n    raise MissingKey\n",
    "if password:\n    login_user\n",
    "for key in api_keys:\n    continue",
    "return s.writeFinalTaskCheckpoint(opts)",
    "handler := s.getSessionsBranchEntries",
    's = "\\\\n"  # —\n' + "x = 1\n" * 2_000,
    "password: str",
    'if hasattr(self._source_credentials, "_create_self_signed_jwt"):',
    "def connect(credentials: 'google_oauth2.Credentials'): ...",
    '{"password": "Passwort"} <option value="PASS">Passed</option>',
    "ENV DB_PASSWORD ${GIVEN}\n# requirepass foobared",
    "protected Object getPreAuthenticatedCredentials(HttpServletRequest request) {",
    "__all__ = ['OAuth2Error', 'TokenAuth', 'OAuth2Client']",
    "cred = keyring.get_credential('service1', None)",
    "- [Default Credentials](#choosing-the-credential-type)",
    'create_engine("mysql://user:pass@some_mariadb/shop")',
    'authorization = "{} Credential={}/{}, Signature={}".format(',
    'dsn := "postgres://jack:secret@localhost:5432/mydb"',
    "/// - Username & Password: `redis://user:password@127.0.0.1:6379`",
    f'"private_key_id": "{HEX}01234567",',
    "if host in self.jar._cookies:  # type: ignore[attr-defined]",
    "key = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/='",
    "smtps://username:password@mail.example redis://:password@127.0.0.1:6379",
    '{"MD5 password", "TEST_MD5_PASSWORD_CONN_STRING"},',
    "password: SecretStr | None = None",
    "api_key: Optional[str]",
    "password: &'a str,",
    "secret: Vec<u8>,",
    "password?: string;",
    "self.password = password",
    "password = new_password",
    "password = getpass()",
    'password = request.form["password"]',
    "password = args.pw or default",
    "connect(user=name, password=given)",
    "connect(\n    password=given,\n)",
    "Password: cfg.Database.Pass,",
    "const apiKey = await loadKey(model);",
    "creds := &Credentials{",
    "password = var.db_pw",
    "password: ${{ secrets.DB }}",
    "password: {{ .Values.db.pw | quote }}",
    "password: !Ref DbPassword",
    "password: *shared",
    'DB_PASSWORD="$(cat /run/db)"',
    "DB_PASSWORD=$1",
    "DB_PASSWORD=\nDB_HOST=localhost",
    "API_KEY=your-key-here",
    "PWD=/home/ann/shop",
    'mysql -u root -p"$ROOT_PW" -P3306',
    "Use the --password option to log in",
    "  --password PASSWORD  what to log in with",
    'url = f"postgres://{user}:{pw}@{host}/db"',
    'dsn := fmt.Sprintf("postgres://%s:%s@%s", a, b, c)',
    'log("password=" + given + ", user=" + name);',
    'KEY_PASSWORD = "ssl.key.password"',
    'fetch(url, {\n  credentials: "same-origin",\n})',
    'token: "https://shop.example/oauth2/token",',
    'if pem.startswith("-----BEGIN PRIVATE KEY-----"):\n    return load(pem)',
    "--- PASS: TestWorktree/case_2 (0.00s)",
    "Args:\n    password: The user's password.\n",
    "secrets:\n  - db_password\n",
    "- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef:\n      name: shop-db\n      key: password\n- value: public",
    "- name: HOST\n  value: db-1.internal\n- name: DB_PASSWORD\n- name: PORT\n  value: '5432'",
    "kind: ConfigMap\ndata:\n  mode: fast\n---\nkind: Secret\n---\ndata:\n  mode: slow",
    'output "db" {\n  value     = aws_db_instance.main.address\n  sensitive = true\n}',
    '<input type="password" value={typed} />',
    '{"a": {"sensitive": true}, "b": {"sensitive": false, "value": "north-7"}}',
    '{"dependencies": {"cookie": "^0.7.1"}, "node_modules/cookie": {"license": "BSD-3-Clause"}}',
    '{"password": {"type": "string", "format": "password", "title": "Login"}}',
    "| option | meaning |\n|---|---|\n| password | Used to log in |",
    f"commit {HEX}01234567\nkey: {HEX}\nrequest_key: {UUID}\ncache_key: {RANDOM}\nid: {RANDOM}",
    f"https://git.example/team/auth/commit/{HEX}01234567 https://docs.example/d/{RANDOM}/edit",
    f"https://shop.example/orders/{UUID}?page_token={RANDOM}",
)
SETTINGS: Final = (
    "DB_PASSWORD=@@",
    'run() {\n  export DB_PASSWORD=@@\n  start "$(date)";\n}',
    "db:\n  password: @@\n  port: 1",
    "[db]\npassword = @@\n",
    "# Ask the admin(s) to import it\npassword: @@\n",
    "spring.datasource.password=@@",
    "login failed user=ann password=@@ from here",
    "Server=db;User Id=sa;Password=@@;",
    'connect(user="ann", password="@@")',
    'password: str = "@@"',
    'const DB_PASSWORD: &str = "@@";',
    'password = b"@@"',
    'const password =\n  "@@";',
    'password = (\n    "@@"\n)',
    'password = os.getenv("DB_PASSWORD", "@@")',
    "password:\n  @@\n",
    "env:\n- name: DB_PASSWORD\n  value: @@\n",
    "env:\r\n  - value: '@@'\r\n    # rotate\r\n    name: DB_PASSWORD\r\n",
    "- name: DB_PASSWORD\n  value: >-\n    @@\n",
    "- { name: DB_PASSWORD, value: @@ }",
    '<add key="DbPassword" value="@@"/>',
    '<add value="@@" name="db.password"/>',
    '<add name="db.password"\n     value="@@"/>',
    '<add value="@@"\n     name="db.password"/>',
    '<entry key="password">@@</entry>',
    "<p><value>@@</value><name>db.password</name></p>",
    "<p>\n  <name>db.password</name>\n  <value>@@</value>\n</p>",
    "<key>Password</key>\n<string>@@</string>",
    'env {\n  value = "@@"\n  name  = "DB_PASSWORD"\n}',
    'variable "db" {\n  default   = "@@"\n  sensitive = true\n}',
    'variable "db_password" {\n  type    = string\n  default = "@@"\n}',
    '[[env]]\nname = "DB_PASSWORD"\nvalue = "@@"',
    "ParameterKey=DbPassword,ParameterValue=@@",
    "- option_name: DB_PASSWORD\n  value: @@\n",
    "machine a.example\n  login me\n  password @@\n",
    "machine a.example login me password @@",
)
RECORDS: Final[tuple[Any, ...]] = (
    {"db": {"sensitive": True, "type": "string", "value": "@@"}},
    {"db": {"value": {"name": "@@"}, "sensitive": True}},
    {"db": {"sensitive": True, "value": ["@@"]}},
    {"db": {"value": "@@", "isSecret": True}},
    [{"key": "DB", "value": "@@", "protected": False, "masked": True}],
    {"Parameter": {"Name": "/shop/db", "Type": "SecureString", "Value": "@@"}},
    {"data": {"url": "@@"}, "kind": "Secret", "metadata": {"name": "shop"}},
    [{"Value": "@@", "Name": "DB_PASS"}],
)


@pytest.mark.parametrize("text", HONEST, ids=lambda text: text[:50])
def test_honest_text_is_left_alone(text: str) -> None:
    """Names, types, calls, placeholders, references and identifiers stay."""
    assert {name: rest for name, view in VIEWS.items() if (rest := leaves(view(text))) != view(text)} == {}


@pytest.mark.slow
@pytest.mark.parametrize("template", sample_cases(SETTINGS))
def test_a_password_that_is_written_out_does_not_leave(template: str) -> None:
    """Whatever it looks like, and wherever its name stands."""
    assert [view for secret in PASSWORDS for view in leaking_views(template.replace("@@", secret), secret)] == []


@pytest.mark.parametrize("record", RECORDS, ids=str)
def test_a_marked_value_does_not_leave(record: Any) -> None:
    """As a document, and as a text of JSON or YAML."""
    for secret in PASSWORDS:
        document = json.loads(json.dumps(record).replace("@@", secret))
        assert leaves(document) == json.loads(json.dumps(record).replace("@@", "[REDACTED]"))
        for text in (json.dumps(document), json.dumps(document, indent=2), yaml.safe_dump(document)):
            assert leaking_views(text, secret) == [], text


@pytest.mark.parametrize(
    "call", ['get(url, auth=("ann", "@@"))', "smtp.login('ann', '@@')", 'Driver.getConnection(url, "root", "@@");']
)
def test_a_password_after_the_user_of_a_login_does_not_leave(call: str) -> None:
    """It has no name of its own there."""
    assert leaking_views(call.replace("@@", PASSWORDS[0]), PASSWORDS[0]) == []


def test_terraform_marks_values_in_a_second_document() -> None:
    """Only the marked place goes, though another has the same text."""
    plan = {"after": {"a": ["north", "north"]}, "after_sensitive": {"a": [False, True]}}
    assert leaves(plan)["after"] == json.loads(leaves(json.dumps(plan)))["after"] == {"a": ["north", "[REDACTED]"]}


@pytest.mark.parametrize("secret", [RANDOM, HEX])
@pytest.mark.parametrize(
    "template",
    [
        "https://chat.example/hooks/@@",
        "https://hooks.shop.example/v1/team/@@?wait=1",
        "WEBHOOK_URL=https://shop.example/in/@@",
        "Open https://shop.example/reset-password/@@ today",
        "https://maps.example/api?q=oslo&key=@@&zoom=2",
        "https://shop.example/a?access_token=@@&scope=all",
        "https://@@@git.example/team/shop",
        "MAPS_KEY=@@",
        'consumerKey: "@@",',
        "Ocp-Apim-Subscription-Key: @@",
    ],
)
def test_a_random_value_goes_and_its_surroundings_stay(template: str, secret: str) -> None:
    """In an address that grants access, and under a name that only may mean a secret."""
    assert leaves(template.replace("@@", secret)) == template.replace("@@", "[REDACTED]")


@pytest.mark.parametrize("line_break", ["\n", "\r\n", "\\\n", "\n    ", '" +\n  "'])
@pytest.mark.parametrize("key", ["ghp_" + RANDOM, "sk-ant-api03-" + RANDOM * 2, "AKIA" + "Q4J7XW2MN5RTB3KD"])
def test_a_wrapped_key_does_not_leave(key: str, line_break: str) -> None:
    """Each of its lines goes, and the line after it stays."""
    for width in (12, 16, 30):
        parts = textwrap.wrap(key, width, break_on_hyphens=False)
        marks = line_break.join(["[REDACTED]"] * len(parts))
        assert leaves(f"use {line_break.join(parts)}\nthen stop") == f"use {marks}\nthen stop"


@pytest.mark.parametrize("number", ["4111 1111\n1111 1111", "411111111\n1111111", "DE89 3704 0044\n0532 0130 00"])
def test_a_wrapped_number_does_not_leave(number: str) -> None:
    """Mail programs wrap cards and accounts too."""
    assert leaves(f"pay with {number} today", "customer") == "pay with [REDACTED]\n[REDACTED] today"


def test_the_accounts_of_every_country_are_found() -> None:
    """In one piece and in groups of four."""
    for country, length in {**_IBAN_CHARS, "BI": 27, "HN": 28, "IR": 26, "MA": 28}.items():
        account = ("1907" * 8)[: length - 4]
        check = 98 - int(f"{account}{int(country[0], 36)}{int(country[1], 36)}00") % 97
        iban = f"{country}{check:02}{account}"
        assert leaves([iban, " ".join(textwrap.wrap(iban, 4))], "customer") == ["[REDACTED]"] * 2


@pytest.mark.parametrize("form", ["ENV DB_PASSWORD @@", "requirepass @@", "db.example:5432:shop:app:@@"])
def test_a_password_is_found_where_no_sign_follows_its_name(form: str) -> None:
    """In a Dockerfile, the settings of Redis, and .pgpass."""
    content = json.dumps(form.replace("@@", PASSWORDS[0])).encode()
    result = review(content, topic="job.read", audience="agent", tenant=None, policy=POLICY)
    assert result.document == json.dumps(form.replace("@@", "[REDACTED]")).encode()
