"""Text that stands beside a secret's name and is no secret, each kind with a real secret that looks similar."""

from __future__ import annotations

import json
from typing import Final

import pytest

from tests.bench.honest.sources import VIEWS
from tests.support.review_views import HEX, RANDOM, leaking_views, leaves

HONEST: Final = {
    "a range of versions": [
        json.dumps({"node_modules/cookie": {"engines": {"node": ">= 0.6"}}}, indent=2),
        json.dumps({"dependencies": {"tough-cookie": ">=4 <6", "generate-password": "^1 || ^2"}}, indent=2),
        "dependencies:\n  cookie: ~> 3.1\n  secrets: workspace:*",
        '[packages]\nkeyring-password = ">=2.1,<3"\ncredentials = "~=1.4"',
    ],
    "the entry of a package": [
        json.dumps({"node_modules/@fastify/cookie": {"os": ["win32"], "deprecated": "use v2"}}, indent=2),
        json.dumps({"@inquirer/password": {"cpu": ["arm64"]}}),
        json.dumps({"github.com/acme/secrets": {"branch": "release-2"}}),
    ],
    "a command": [
        json.dumps({"scripts": {"test:cookies": 'borp -p "test/cookie/*.js"'}}, indent=2),
        json.dumps({"scripts": {"test:password": "jest test/login", "lint:secrets": "secretlint **/*"}}, indent=2),
        "tasks:\n  secrets: gitleaks detect --redact",
        '[tool.poe.tasks]\ncredentials = "python -m shop.login"',
    ],
    "a type with the name of an algorithm": [
        "from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey",
        "import { Secp256k1PrivateKey, Secp256k1PublicKey } from './keys';",
        "use keys::{Rsa2048PrivateKey, Pkcs8Rsa2048Document};",
        "if isinstance(self.private_key, X25519PrivateKey):",
        "type SigningKey = EcdsaP256Sha256Signer;\n",
    ],
    "alternatives in code": [
        "Public = Ed448PublicKey | X25519PublicKey | Other\nPrivate = Ed448PrivateKey | X448PrivateKey | Other",
        "(r'not|null|or|order|'\n r'outer|pwd|quit|rm|'",
        "grep -E 'user|password|login' a\ngrep -E 'host|secret|port' b",
        "type A = Name | Password | Email\ntype B = Role | Secret | Group",
    ],
    "the sources of a lookup": [
        "passwd:         files systemd\ngroup:          files systemd",
        "passwd: compat",
        "passwd: sss files [NOTFOUND=return] ldap",
    ],
    "a variable after the end of a string": [
        'cmd.Env = append(cmd.Env, "PWD="+cmd.Dir)',
        "$dsn = 'host=db;password='.$row2->pw;",
        'local line = "password="..args.pw1',
        'conn = "Server=db;Pwd="&txtBox1.Text',
        "SELECT 'password='||col_2 FROM users",
        'args.add("--password="+options.get(1));',
    ],
    "an option in a sentence": [
        "passed to svn via the\n--username and --password options instead of via the URL.",
        "Both --user and --password flags work.",
        "Die --password Option fehlt.",
        "If omitted, --passphrase defaults to nothing.",
        "Note that --password requires a value.",
        "See the --password documentation.",
    ],
    "a regular expression": [
        'const TOKEN_STRINGS = "[A-Za-z0-9._~+/-]+=*";',
        r'syn match regoFuncTokenSigning "\<io\.jwt\.\(encode_sign_raw\|encode_sign\)\>"',
        r"password: '^(?=.*\d).{8,}$'",
        r'API_KEY = r"key_[0-9a-f]{32}"',
        r"passcode = '^\d{6}$'",
    ],
    "a path below a variable": [
        "private_key\t= $dir/private/cakey.pem# The private key",
        "private_key: $HOME/.ssh/id_ed25519",
        "SECRET = $(BUILD_DIR)/keys/v2",
        r"credentials = %APPDATA%\gcloud\adc2.json",
    ],
    "names with arrows": ['rename("syntax.Pos->token.Pos", "IsKnown->IsValid")', 'token = "Io::IsOk::AsIs"'],
    "an expression": [
        'my $out = $as->{pass} ? "PASS" : "FAIL";',
        '<input type={hidden ? "password" : "text"} />',
        "$PASSWORD = $CPAN::Config->{password} || '';",
    ],
    "a public identifier": [
        "`Authorization: AWS4-HMAC-SHA256 Credential=mock_access_key/20220524/us-east-1/cognito-idp/aws4_request, …",
        json.dumps({"token": f"0x{HEX}01234567", "symbol": "DAI"}),
    ],
    "a number of another kind": [
        "FA72 ; [.4181.0024.0002.5168][.41F7.0020.0002]",
        "Part no. 123-45-6789",
        "invoice #123-45-6789",
        "Serial number: 123-45-6789",
    ],
}


@pytest.mark.parametrize("kind", HONEST)
def test_what_only_stands_beside_a_secrets_name_is_left_alone(kind: str) -> None:
    """In every view that agents get."""
    texts = [view(text) for text in HONEST[kind] for view in VIEWS.values()]
    assert [rest for text in texts if (rest := leaves(text)) != text] == []


@pytest.mark.parametrize(
    ("template", "secret"),
    [
        ('{"/shop/db/password": "@@"}', "lighthouse"),
        ('{"node_modules/cookie": {"password": "@@"}}', "lighthouse"),
        ('{"test:password": "@@"}', "lighthouse"),
        ("DB_PASS=@@ ./run.sh --fast", "lighthouse"),
        ("password: '@@'", ">=7rocks"),
        ("password: @@", "Sha256Rocks"),
        ("passwd: @@", "files4ever"),
        ("1|ann|x\n2|DB_PASS|@@", "lighthouse"),
        ("login|password\nO'Brien|a\nD'Arcy|@@", "lighthouse"),
        ('connect(user="ann", password="@@")', "+cmd.Dir7"),
        ('password="@@"', "+cmd.Dir7"),
        ("svn co --username ann --password @@ url", "lighthouse"),
        ("Log in with --password @@", "lighthouse"),
        ("Add --user ann and --password @@", "hunter42"),
        ('password = "@@"', r"k[9\d+Zq(7x"),
        ('password = "@@"', "x[a-z]9Kq"),
        ('{"password": "@@"}', "Tr0ub[0-9]dor"),
        ("password: '@@'", "^1234567"),
        ("password: '@@'", "~20240917"),
        ("password: '@@'", ">=8675309"),
        ("password: @@", "$uper/s3cret"),
        ('api_key = "@@"', f"0x{HEX}01234567"),
        ('token = "@@"', f"0x{HEX}{HEX}"),
        ("card no.@@", "4111.1111.1111.1111"),
        ("For the order: @@", "123-45-6789"),
    ],
)
def test_a_secret_that_resembles_such_text_does_not_leave(template: str, secret: str) -> None:
    """No rule for honest text is wider than its kind."""
    assert leaking_views(template.replace("@@", secret), secret) == []


def test_a_field_that_resembles_a_package_or_a_task_does_not_leave() -> None:
    """Stores of secrets have paths as keys, and .NET joins sections with a colon."""
    fields = {"Db:Password": "correct horse battery staple", "authorization": f"custom ab/{RANDOM}"}
    assert leaves(fields) == dict.fromkeys(fields, "[REDACTED]")
    assert leaves({"prod/db/credentials": {"ann": "hunter42"}}) == {"prod/db/credentials": {"ann": "[REDACTED]"}}


@pytest.mark.parametrize(
    "document", [{"psk": "@@"}, {"secrets": {"db": "@@"}}, [{"passwords": ["@@"]}], {"Jwt:Key": "@@"}]
)
def test_json_in_one_line_is_read_behind_a_margin_and_among_other_lines(document: object) -> None:
    """As in a minified file, or in a log of JSON lines."""
    line = json.dumps(document).replace("@@", "Gr4nite-Harbor7")
    assert leaking_views(line, "Gr4nite-Harbor7") + leaking_views(f'{{"n": 1}}\n{line}\nend', "Gr4nite-Harbor7") == []
