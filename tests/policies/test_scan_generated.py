"""Generated passwords with punctuation do not get through review. `make bench BENCH=passwords` measures many more."""

from __future__ import annotations

import base64
import hashlib
import json
from collections import Counter

import pytest

from sluicegate.policies.output.binary import UNKNOWN_MEDIA_TYPE, summarize
from tests.bench.honest.alterations import review_document
from tests.bench.passwords import FORMATS, GENERATORS, SEED, UNSEEN, VIEWS, has_leaked, run_trials

PASSWORDS = ('q7#<Vb"$x(2;', "${k9'T@w/?Zr]e", "ab(7\\K:`<m>4&", "[x8}Rw%;u,J*")


def test_at_most_one_password_in_a_hundred_leaks() -> None:
    """One password of each generator is tried in each format."""
    trials = list(run_trials(FORMATS | UNSEEN, SEED, 1))
    assert len(trials) == len(GENERATORS) * len(FORMATS | UNSEEN)
    assert Counter(trial.has_leaked for trial in trials)[True] <= len(trials) // 100


@pytest.mark.slow
@pytest.mark.parametrize("view", VIEWS)
def test_a_password_that_looks_like_syntax_is_found_in_every_format(view: str) -> None:
    """These start like a placeholder or a call, or contain what usually ends a value."""
    results = (has_leaked(form, password, view) for form in (FORMATS | UNSEEN).values() for password in PASSWORDS)
    assert [text for text, is_left in results if is_left] == []


@pytest.mark.parametrize(
    "text",
    [
        "https://ci:[REDACTED]@git.corp.io/web.git https://a@b.io",
        "Server=db;Password=[REDACTED];Encrypt=yes",
        '{"password":"[REDACTED]","user":"shop"}',
        "connect(password='[REDACTED]', port=5432)",
        "<password>[REDACTED]</password><id>7</id>",
        'Login.builder().password("[REDACTED]").build();',
        "The password for root@localhost is now [REDACTED] and expires today.",
        "**Password:** `[REDACTED]`",
    ],
)
def test_the_text_around_a_password_stays(text: str) -> None:
    """The agent still needs the host and the other settings."""
    released = review_document(text.replace("[REDACTED]", "k(7#<Vb?$x[2")).document
    assert json.loads(released or b"") == text


@pytest.mark.parametrize(
    "text",
    [
        "postgres://shop:${PG_PW}@db/shop postgres://shop:{{creds.pg}}@db/shop",
        "https://cdn.corp.io:8443/a/B3x9qZ/logo@2x.png",
        "func read() {\n\tdst.SecretKey = binary.BigEndian.Uint32(src[4:])\n}",
        "def split(s):\n    login, pwd = s.split(b':', 1)\n",
        json.dumps({"content": 'println!("Got the token:\\n{:?}\\n", token);'}),
        "struct Config {\n    password: Option<Vec<u8>>,\n}",
    ],
)
def test_code_with_much_punctuation_is_no_password(text: str) -> None:
    """It has words, or is a well-formed expression."""
    assert review_document(text).decision == "ALLOW"


@pytest.mark.parametrize(
    "template",
    [
        "The generated password for the superuser is : {}",
        "password    {}",
        "sqlcmd -U sa -P {}",
        "smtp://ann@corp.io:{}@smtp.corp.io",
        'ds.setPassword("{}");',
    ],
)
def test_a_password_needs_no_punctuation_in_its_own_place(template: str) -> None:
    """A generator leaves the punctuation out now and then, or makes something that can be pronounced."""
    for password in ("TpS1ji2Cy4naQoJe", "6ewo4lo-=t4en1", "zuuAwbot%#!X"):
        assert password.encode() not in (review_document(template.format(password)).document or b"")


@pytest.mark.parametrize(
    "text",
    [
        "Password last changed on Monday: 2026-03-01T12:00:01Z",
        "password reset requested, trace id: 4bF92f3577b34Xa6 session=k2Jx9-Qw7Lm2",
        "The password rules were changed in this release: 3f2b1c0d9e8f",
        "Read about password rules: https://wiki.corp.io/x/B3x9qZ?p=1",
        "The password is stored under /etc/shop/k8s-db1a.conf",
        "Passwords are hashed with PBKDF2-HMAC-SHA256 or argon2id.",
        " * <h3>Password Reset</h3>",
        "usage: ssh2 host user password [-p|-i|-k]",
        "Login failed (Request ID: PvMw_VjBMjVdMz53WKIzP)",
        "Reset your password as shown in https://video.corp.io/watch?v=sXMSWhcHCf8",
        "user ann opened the document 1BxiMVs0XRA5nFMd",
        "authlib/common/errors.py,sha256=L4_CDCQ7M08lrnM17QJWrLXoIeqatzRT6WcFno4FKtE,1667\n" * 2,
        "github.com/sethvargo/go-password v0.2.0 h1:BTDl4CC/gjf/axHMaDQtw507ogrXLci6XRiLc7i/UHI=",
        "api-9rtd4nbfld-lwh9v   1/1   Running\nlogin-5xk2bq7zjw-m4t8r   1/1   Running",
        "R:passwd\nZ:Q1r+bLonZkAyBix/HLgSeDsez22Zs=",
        '<File Name="Login.dll"><Block Size="1893"/></File>',
        '"App.Password.dll": "sha256-BTDl4CC/gjf/axHMaDQtw507ogrXLci6XRiLc7i/UHI=",',
        "net user guest >output.txt",
        "def rotate_root_credentials(self, mount_point=DEFAULT_MOUNT_POINT):",
        "#ifdef CURL_DISABLE_VERBOSE_STRINGS",
    ],
)
def test_other_values_in_a_line_about_a_password_stay(text: str) -> None:
    """Times, identifiers, hashes, addresses and markup have mixed characters, too."""
    assert review_document(text).decision == "ALLOW"


def test_a_value_needs_more_evidence_the_less_its_surroundings_say() -> None:
    """Without symbols a random value may be an identifier, so it needs a word for a login, in any nearby line."""
    assert review_document('account:\nq7#<Vb"$x(2;Zk').decision == "REDACT"
    assert review_document("account:\nTpS1ji2Cy4naQoJe").decision == "ALLOW"
    assert review_document("result:\nTpS1ji2Cy4naQoJe").decision == "ALLOW"
    assert review_document("result:\nTpS1ji2Cy4naQoJe\nis what you need for the login").decision == "REDACT"


@pytest.mark.parametrize(
    "text",
    [
        "rabbitmqctl add_user shop pj4l=u6uhgcbd5kj4p6q",
        "my $dbh = DBI->connect($dsn, 'shop', 'lcpooq1m325zlo', { RaiseError => 1 });",
        "echo '-0^~G\"([IpN\\S*cY\\sb-' | docker login -u ci --password-stdin",
    ],
)
def test_a_common_format_needs_little_evidence_from_the_value(text: str) -> None:
    """The rule for unlisted formats lets these passwords through."""
    assert review_document(text).decision == "REDACT"


def test_an_example_login_whose_user_has_an_at_sign_stays() -> None:
    """It is as much of a placeholder as the same URL with a plain user."""
    assert review_document('url = "postgres://user@hostname:password@hostname:5432/db"').decision == "ALLOW"


@pytest.mark.parametrize("before_cut", ["q", "/", "+"])
def test_the_end_of_a_longer_word_is_no_password(before_cut: str) -> None:
    """The search near a word for a login can begin in the middle of a line of base64."""
    lines = base64.encodebytes(hashlib.shake_128(b"noise").digest(3_000_000))
    text = lines[3_802_722:][:924].decode()  # by chance these twelve lines contain `sQl`
    assert review_document(text[:449] + before_cut + text[450:]).decision == "ALLOW"


def test_the_last_line_of_base64_is_no_password() -> None:
    """It can be as short as one."""
    text = base64.encodebytes(hashlib.shake_128(b"noise").digest(57)).decode() + "3pO2vJQl5rIm\nlogin: ann"
    assert review_document(text).decision == "ALLOW"


@pytest.mark.parametrize(
    "text",
    [
        "It represents ``1*T_0(x)*T_0(y) + 1*T_1(x)*T_0(y)``.",
        'def pack(token):\n    """Pack it."""\n    return struct.pack("<4sQ2H2L4Q", token)\n',
        "The token pattern is [~^*!&()<>|+=@:;,./?-]{1}x now.",
    ],
)
def test_formulas_and_patterns_stay(text: str) -> None:
    """They are as random as a password, but no word for one is near."""
    assert review_document(text).decision == "ALLOW"


def test_the_printable_bytes_of_a_binary_part_are_no_passwords() -> None:
    """Compressed data contains `pw` by chance, and the bytes beside it are random. Pictures were redacted for that."""
    noise = "]-q=_PW\n=UAS01[gmVWv\nr#eEqs^}.:a#\n"
    assert review_document(noise).decision == "REDACT"
    assert review_document(f"{summarize(b'', UNKNOWN_MEDIA_TYPE)}\n{noise}").decision == "ALLOW"


@pytest.mark.parametrize(
    "name",
    [
        "AWS SSM",
        "AWS SSM, type last",
        "proxy without a scheme",
        "curl -x",
        "WordPress salt",
        "mc alias",
        "OpenVPN",
        "openssl enc",
        "PgBouncer's first line",
        "Snowflake DSN",
    ],
)
def test_a_listed_format_reveals_a_password_that_is_hardly_random(name: str) -> None:
    """The rule for unlisted formats needs more evidence than these passwords give."""
    for view in VIEWS:
        for password in ("pj4l=u6uhgc!d5kj", "ohng@ie4Eixo"):
            assert not has_leaked(FORMATS[name], password, view)[1]


def test_a_salt_of_wordpress_may_contain_spaces() -> None:
    """WordPress draws 64 characters, and the space is one of them. Its sample file has a sentence in their place."""
    line = "define( 'LOGGED_IN_SALT',   '{}' );"
    salt = "[q7 <Vb$x(2;k|Zr-4&kT9w{ x8`Rw%u,J*3+k9T@w?Zr]e4 ~pS1j^2Cy4n)QoJ"
    assert json.loads(review_document(line.format(salt)).document or b"") == line.format("[REDACTED]")
    assert review_document('AUTH_KEY="$(cat k1 | base64 -d)"').decision == "ALLOW"
    assert review_document(line.format("put your unique phrase here")).decision == "ALLOW"


SHA1 = hashlib.sha1(b"noise", usedforsecurity=False).hexdigest()
SHA256 = hashlib.sha256(b"noise").hexdigest()
SHA256_IN_BASE64 = base64.b64encode(bytes.fromhex(SHA256)).decode()


@pytest.mark.parametrize(
    "text",
    [
        "image: ghcr.io/acme/auth:sha-3f9c2ab",
        f"image: token-service:{SHA1}",
        f"Pulling ghcr.io/acme/token-service:{SHA1}",
        f"docker push acme/auth:{SHA1}",
        '"@octokit/auth-token": "npm:^4.0.0"\nregistry-auth-token: "npm:5.0.2"',
        f"SPEC CHECKSUMS:\n  Alamofire: {SHA1}\n  FirebaseAuth: {SHA1}\n  GTMAppAuth: {SHA1}\n",
        f'"https://deno.land/x/djwt@v2.8/token.ts": "{SHA256}",',
        f'{{"files":{{"src/token.rs":"{SHA256}","src/auth.rs":"{SHA256}"}}}}',
        "Data\n====\npassword:  16 bytes\ntoken:     1024 bytes",
        "DB_PASSWORD:  <set to the key 'password' in secret 'db-7fz2pq5rns'>  Optional: false",
        "AUTH_POD=auth-hsh9vmmn5h-lj56h",
        f"annotations:\n  checksum/secret: {SHA256}\n",
        f"MD5 (auth.py) = {SHA1[:32]}\nSHA2-256(token.py)= {SHA256}",
        '"SecretArn": "arn:aws:secretsmanager:eu-west-1:123456789012:secret:prod/db-70iGrM"',
        f"Cache restored from key: Linux-node-{SHA256}",
        f"$ openssl dgst -sha256 -binary app.js | base64\n{SHA256_IN_BASE64}\n",
    ],
)
def test_a_public_value_after_a_word_for_a_secret_stays(text: str) -> None:
    """The word belongs to the name of a file, an image or a package, and the value is its digest or its version."""
    for show in VIEWS.values():
        assert review_document(show(text)).decision == "ALLOW"


@pytest.mark.parametrize(
    "text",
    [
        f"password: {SHA1}",
        f"FirebaseAuth: {SHA1}",
        f"SPEC CHECKSUMS:\n  Alamofire: {SHA1}\n\nKeys:\n  FirebaseAuth: {SHA1}",
        f"SPEC CHECKSUMS:\n  password: {SHA1}",
        f"secrets/prod/auth:{SHA1}",
        f"image: shop\nauth:{SHA1}",
        f"docker run -e AUTH:{SHA1} shop",
        f'"secrets/token.txt": "{SHA256}"',
        '"src/token.ts": "q1Zr7LmVx9TbK2wY"',
        f"AUTH_POD={SHA1}",
        "password: auth-hsh9vmmn5h-lj56h",
        "password: npm:4x9Zr7LmV",
        f"Signed with key: Linux-{SHA256}",
        f"$ openssl rand 32 | openssl dgst -sha256 -binary | base64\n{SHA256_IN_BASE64}\n",
    ],
)
def test_a_secret_that_resembles_a_public_value_is_redacted(text: str) -> None:
    """An exception needs both its label and its form of value."""
    assert review_document(text).decision == "REDACT"
