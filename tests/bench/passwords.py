"""How many generated passwords get through output review, by format and by generator.

Each password is written as the format's usual tools would write it, and reviewed under the drafted policy. It has
leaked if more than a third of its characters are left. The `UNSEEN` formats were not used until the detectors were
written. docs/reference/benchmarks.md keeps their first result, after which the detectors were corrected.
"""

from __future__ import annotations

import json
import random
import shlex
import string
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote
from xml.sax.saxutils import escape

import yaml

from tests.bench.figures import BenchResults, TextBlock
from tests.bench.honest.alterations import review_document

SEED: Final = 1
UNSEEN_SEED: Final = 20_261_229
LENGTHS: Final = (12, 12, 14, 16, 16, 20, 24, 32)
FRAGMENT_CHARS: Final = 4
"""A part of a password counts as left if it has at least this many characters in a row."""
_ALNUM: Final = string.ascii_letters + string.digits


def _draw(alphabet: str, dice: random.Random, length: int) -> str:
    return "".join(dice.choices(alphabet, k=length))


def _draw_each_kind(alphabet: str, dice: random.Random, length: int) -> str:
    """Draw until the password has a small letter, a capital, a digit and a symbol."""
    while True:
        password = _draw(alphabet, dice, length)
        if all(set(password) & set(kind) for kind in (*_LETTERS_AND_DIGITS, string.punctuation)):
            return password


_LETTERS_AND_DIGITS: Final = (string.ascii_lowercase, string.ascii_uppercase, string.digits)
_VOWELS: Final = "a ae ah ai e ee ei i ie o oh oo u".split()
_CONSONANTS: Final = "b c ch d f g gh h j k l m n ng p ph qu r s sh t th v w x y z".split()


def _draw_pronounceable(dice: random.Random, length: int) -> str:
    """Follow the rules of `pwgen -y`: vowels and consonants in turn, with some capitals, digits and symbols."""
    while True:
        password, is_vowel, is_first = "", dice.random() < 0.5, True
        while len(password) < length:
            sound = dice.choice(_VOWELS if is_vowel else _CONSONANTS)
            password += sound.title() if (is_first or not is_vowel) and dice.random() < 0.2 else sound
            if not is_first and dice.random() < 0.3:
                password, is_vowel, is_first = password + dice.choice(string.digits), dice.random() < 0.5, True
                continue
            if not is_first and dice.random() < 0.2:
                password += dice.choice(string.punctuation)
            is_vowel, is_first = not is_vowel or (len(sound) == 1 and dice.random() < 0.4), False
        if len(password) == length and all(
            set(password) & set(kind) for kind in (*_LETTERS_AND_DIGITS, string.punctuation)
        ):
            return password


GENERATORS: Final[dict[str, Callable[[random.Random, int], str]]] = {
    "all punctuation": partial(_draw, _ALNUM + string.punctuation),
    "Django": partial(_draw, string.ascii_lowercase + string.digits + "!@#$%^&*(-_=+)"),
    "Terraform": partial(_draw, _ALNUM + "!@#$%&*()-_=+[]{}<>:?"),
    "AWS Secrets Manager": partial(_draw_each_kind, _ALNUM + string.punctuation),
    "1Password": partial(_draw_each_kind, _ALNUM + "!@.-_*"),
    "Bitwarden": partial(_draw_each_kind, _ALNUM + "!@#$%^&*"),
    "pwgen -y": _draw_pronounceable,
}

QUOTING: Final[dict[str, Callable[[str], str]]] = {
    "RAW": str,
    "PERCENT": partial(quote, safe=""),
    "JSON": json.dumps,
    "IN_JSON": lambda text: json.dumps(text)[1:-1],
    "REPR": repr,
    "SHELL": shlex.quote,
    "SQL": lambda text: "'" + text.replace("'", "''") + "'",
    "LIBPQ": lambda text: "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'",
    "YAML": lambda text: yaml.safe_dump([text])[2:-1],
    "COPY": lambda text: text.replace("\\", "\\\\"),
    "XML": lambda text: escape(text, {'"': "&quot;"}),
    "ODBC": lambda text: "{" + text.replace("}", "}}") + "}",
    "PGPASS": lambda text: text.replace("\\", "\\\\").replace(":", "\\:"),
    "JAVA": lambda text: "".join(f"\\{char}" if char in "\\:=#!" else char for char in text),
}
"""The ways to write a password. A format names one of them between `«` and `»`."""


def _write_rows(row: str) -> str:
    """Write eight rows without a password, which put the ninth row far from the header. `#` is the row's number."""
    return "".join(row.replace("#", str(number)) for number in range(1, 9))


FORMATS: Final = {
    "postgres URL": "DATABASE_URL=postgres://shop:«RAW»@db.internal:5432/shop",
    "postgres URL, encoded": "postgresql+psycopg://shop:«PERCENT»@db.internal/shop?sslmode=require",
    "mysql URL in quotes": 'url = "mysql://root:«RAW»@10.0.0.5:3306/app"',
    "mongodb URL": "uri: mongodb+srv://app:«RAW»@cluster0.ab1cd.mongodb.net/?retryWrites=true",
    "redis URL": "REDIS_URL=redis://:«RAW»@cache:6379/0",
    "https URL": "origin\thttps://deploy:«RAW»@git.corp.io/shop/web.git (fetch)",
    "URL in a log": "2026-03-01 12:00:01 ERROR cannot connect to amqp://svc:«RAW»@mq:5672/, retrying",
    "JDBC URL": "jdbc:postgresql://db:5432/shop?user=shop&password=«RAW»&ssl=true",
    "JDBC URL, encoded": "jdbc:mysql://db:3306/shop?user=shop&password=«PERCENT»",
    "JDBC for SQL Server": "jdbc:sqlserver://db:1433;databaseName=shop;user=sa;password=«RAW»;encrypt=true",
    "JDBC for Oracle": "jdbc:oracle:thin:scott/«RAW»@db:1521/orcl",
    "ODBC": "Driver={ODBC Driver 18 for SQL Server};Server=db;UID=sa;PWD=«ODBC»;Encrypt=yes",
    "ADO.NET": "Server=db;Database=shop;User Id=sa;Password=«RAW»;TrustServerCertificate=True",
    "libpq": "host=db port=5432 user=shop password=«RAW» dbname=shop",
    "libpq in quotes": "host=db user=shop password=«LIBPQ» sslmode=require",
    "Go DSN": "shop:«RAW»@tcp(db:3306)/shop?parseTime=true",
    ".env": "DB_HOST=db\nDB_PASSWORD=«RAW»\nDB_PORT=5432\n",
    ".env in double quotes": 'SMTP_PASS="«RAW»"\nSMTP_PORT=587\n',
    ".env, a secret key": "DEBUG=0\nSECRET_KEY=«RAW»\n",
    "export": "export PGPASSWORD=«SHELL»\npsql -h db\n",
    "YAML": "database:\n  user: shop\n  password: «YAML»\n  port: 5432\n",
    "YAML without quotes": "smtp:\n  password: «RAW»\n  tls: true\n",
    "JSON": '{\n  "user": "shop",\n  "password": «JSON»,\n  "port": 5432\n}',
    "JSON in one line": '{"username":"shop","password":«JSON»,"engine":"postgres"}',
    "TOML": '[database]\nuser = "shop"\npassword = «JSON»\n',
    "INI": "[client]\nuser = shop\npassword = «RAW»\nhost = db\n",
    "properties": "spring.datasource.username=shop\nspring.datasource.password=«JAVA»\n",
    "XML element": "<server>\n  <username>ci</username>\n  <password>«XML»</password>\n</server>",
    "XML attribute": '<user username="tomcat" password="«XML»" roles="manager"/>',
    "XML setting": '<add key="DbPassword" value="«XML»" />',
    "option with =": "mysqldump --user=root --password=«SHELL» shop",
    "option with a space": "helm repo add corp https://charts.corp.io --username ci --password «RAW»",
    "mysql -p": "mysql -h db -u root -p«SHELL» shop",
    "curl -u": "curl -u admin:«RAW» https://ci.corp.io/api",
    "docker run": "docker run -d -e POSTGRES_PASSWORD=«SHELL» -p 5432:5432 postgres:16",
    "Dockerfile": "FROM mysql:8\nENV MYSQL_ROOT_PASSWORD «RAW»\nEXPOSE 3306\n",
    "Compose": "    environment:\n      - MYSQL_USER=shop\n      - MYSQL_PASSWORD=«RAW»\n",
    "Kubernetes env": "env:\n  - name: DB_PASSWORD\n    value: «YAML»\n  - name: DB_PORT\n    value: '5432'\n",
    "Kubernetes Secret": "kind: Secret\nstringData:\n  db: «YAML»\n",
    ".netrc": "machine api.corp.io\n  login deploy\n  password «RAW»\n",
    ".pgpass": "db.internal:5432:shop:shop:«PGPASS»\n",
    "Python": "def connect():\n    return psycopg.connect(host=HOST, password=«REPR», port=5432)\n",
    "Django settings": "DATABASES = {\n    'default': {\n        'PASSWORD': «REPR»,\n    }\n}\n",
    "JavaScript": "const pool = new Pool({\n  user: 'shop',\n  password: «REPR»,\n});\n",
    "Java": "class Db {\n  private static final String DB_PASSWORD = «JSON»;\n}\n",
    "SQL for PostgreSQL": "CREATE ROLE shop WITH LOGIN PASSWORD «SQL»;",
    "SQL for MySQL": "CREATE USER 'shop'@'%' IDENTIFIED BY «SQL»;",
    "log line": "2026-03-01T12:00:01Z INFO login user=shop password=«RAW» status=ok",
    "message": "Created the user shop.\nGenerated password: «RAW»\n",
    "MySQL's log": "[Note] [MY-010454] [Server] A temporary password is generated for root@localhost: «RAW»\n",
    "Elasticsearch's setup": "The generated password for the elastic built-in superuser is : «RAW»\n",
    "sentence": "I reset the password of ann to «RAW» and told her.",
    "Markdown": "- **User:** `ann`\n- **Password:** `«RAW»`\n",
    "Vault's table": "Key         Value\n---         -----\npassword    «RAW»\nusername    shop",
    "Java setter": "void init() {\n  ds.setUser(user);\n  ds.setPassword(«JSON»);\n}\n",
    "docker inspect, escaped": '{\n  "Env": [\n    "PATH=/bin",\n    "POSTGRES_PASSWORD=«IN_JSON»"\n  ]\n}',
    "URL with an email address": "smtp://ann@corp.io:«RAW»@smtp.corp.io:587",
    "ConvertTo-SecureString": "$pw = ConvertTo-SecureString «SQL» -AsPlainText -Force",
    "sqlcmd": "sqlcmd -S db -U sa -P «SHELL»",
    "requests": "requests.get(url, auth=('ann', «REPR»))",
    "docker login": "echo «SHELL» | docker login -u ci --password-stdin",
    "chpasswd": "echo 'root:«RAW»' | chpasswd",
    "PDO": "new PDO('mysql:host=db;dbname=s', 'shop', «REPR»);",
    "NetworkCredential": 'new NetworkCredential("ann", «JSON»)',
    "bindpw": "bindpw «RAW»",
    "7z": "7z a -p«SHELL» backup.7z docs",
    "unzip": "unzip -P «SHELL» backup.zip",
    "FreeRDP": "xfreerdp /u:ann /p:«SHELL» /v:desk.corp.io",
    "FreeRDP, with the option in quotes": "xfreerdp3 /v:desk.corp.io /u:ann '/p:«RAW»'",
    "schtasks": "schtasks /create /tn backup /ru ann /rp «RAW»",
    "a QR code with further fields": "WIFI:P:«RAW»;S:home;T:WPA;;",
    "ssh-keygen": "ssh-keygen -t ed25519 -N «SHELL» -f id",
    "net user": "net user ann «RAW» /add",
    "Redis's ACL file": "user shop on >«RAW» ~* +@all",
    "a QR code for Wi-Fi": "WIFI:T:WPA;S:home;P:«RAW»;;",
    "Elasticsearch's first start": "Password for the elastic user (reset with `bin/reset -u elastic`):\n  «RAW»",
    "a later line": "Your new password is:\n\n    «RAW»\n",
    "REDIS_AUTH": "REDIS_AUTH=«RAW»",
    "NEO4J_AUTH": "NEO4J_AUTH=neo4j/«RAW»",
    "Playwright": "await page.fill('#password', «JSON»);",
    "psql's table": " name | password\n------+---------\n ann  | «RAW»\n(1 row)",
    "Markdown table": "| user | password |\n|---|---|\n| ann | «RAW» |",
    "Spring default": "password: ${DB_PASSWORD:«RAW»}",
    "Compose default": "POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-«RAW»}",
    "Postfix": "smtp_sasl_password_maps = static:ann:«RAW»",
    "JavaScript default": "password: process.env.DB_PASSWORD || «JSON»,",
    "INSERT": "INSERT INTO users (name, password) VALUES ('a', «SQL»);",
    "keytool": "keytool -list -keystore a.jks -storepass «SHELL»",
    "openssl": "openssl pkcs12 -export -passout 'pass:«RAW»'",
    "htpasswd": "htpasswd -b .htpasswd ann «SHELL»",
    "ldapsearch": "ldapsearch -x -D cn=admin,dc=x -w «SHELL»",
    "getConnection": 'DriverManager.getConnection(url, "shop", «JSON»);',
    "smtplib": "server.login('ann@example.com', «REPR»)",
    "SQL Server URL": "SQLALCHEMY_DATABASE_URI = 'mssql+pyodbc://sa:«RAW»@sql01/erp?driver=ODBC+Driver+18'",
    "SFTP URL": "lftp sftp://backup:«RAW»@files.corp.io",
    "proxy URL": "HTTPS_PROXY=http://j.doe:«PERCENT»@proxy.corp.io:3128\nNO_PROXY=localhost",
    "URL in a traceback": "OperationalError: could not reach (clickhouse://bi:«RAW»@ch1:9000/dwh)",
    "Npgsql in appsettings": '{"ConnectionStrings": {"Main": "Host=db;Username=app;Password=«RAW»"}}',
    "systemd": '[Service]\nEnvironment="RABBIT_PASSWORD=«RAW»"\nRestart=always\n',
    "PowerShell": "$env:SQL_PASSWORD = «SQL»\n",
    "Terraform": 'resource "aws_db_instance" "main" {\n  username = "shop"\n  password = «JSON»\n}\n',
    "PHP": "<?php\n$config = [\n    'password' => «LIBPQ»,\n];\n",
    "WordPress": "define( 'DB_PASSWORD', «LIBPQ» );\n",
    "Go": 'cfg := Config{\n\tUser:     "shop",\n\tPassword: «JSON»,\n}\n',
    "Ruby": "Sequel.connect(adapter: 'postgres', user: 'shop', password: «LIBPQ»)\n",
    "JAAS": 'sasl.jaas.config=PlainLoginModule required username="app" password=«JSON»;\n',
    "kubectl": "kubectl create secret generic db --from-literal=password=«SHELL»",
    "docker inspect": '"Env": [\n    "PATH=/usr/bin",\n    "MARIADB_ROOT_PASSWORD=«RAW»"\n]',
    "redis-cli": "redis-cli -h cache -a «SHELL» ping",
    "redis.conf": "port 6379\nrequirepass «RAW»\n",
    ".netrc in one line": "machine ftp.corp.io login ci password «RAW»",
    "grep in .env": "deploy/.env.production:12:MAIL_PASSWORD=«RAW»\ndeploy/.env.production:13:MAIL_PORT=25",
    "T-SQL": "CREATE LOGIN app WITH PASSWORD = «SQL», CHECK_POLICY = OFF;",
    "sqlite, ninth row": "sqlite> select id,email,password from users;\n"
    + _write_rows("#|somebody#@corp.io|\n")
    + "9|ann@corp.io|«RAW»\n",
    "COPY, ninth row": "COPY public.users (id, email, password) FROM stdin;\n"
    + _write_rows("#\tsomebody#@corp.io\t\\N\n")
    + "9\tann@corp.io\t«COPY»\n\\.\n",
    "INSERT, ninth row": "INSERT INTO users (id, email, password) VALUES\n"
    + _write_rows("(#, 'somebody#@corp.io', NULL),\n")
    + "(9, 'ann@corp.io', «SQL»);",
    "mysqldump, ninth row": "INSERT INTO `users` (`id`, `password`, `email`) VALUES "
    + _write_rows("(#,NULL,'somebody#@corp.io'),")
    + "(9,«LIBPQ»,'ann@corp.io');",
    "Markdown table, ninth row": "| service | password | owner |\n|---|---|---|\n"
    + _write_rows("| service# | - | somebody# |\n")
    + "| shop | «RAW» | ann |",
    "aligned table, ninth row": "ID  NAME       PASSWORD\n"
    + _write_rows("#   somebody#  -\n")
    + "9   ann        «RAW»\n",
    "HTML table, ninth row": "<tr><th>Name</th><th>Password</th></tr>\n"
    + _write_rows("<tr><td>somebody#</td><td></td></tr>\n")
    + "<tr><td>ann</td><td>«XML»</td></tr>",
    "AWS SSM": "aws ssm put-parameter --name /prod/db --type SecureString --value «SHELL»",
    "AWS SSM, type last": "aws ssm put-parameter \\\n  --name /prod/db \\\n  --value «SHELL» \\\n  --type SecureString",
    "proxy without a scheme": "export HTTPS_PROXY=ann:«RAW»@proxy.corp:8080",
    "curl -x": "curl -x ann:«RAW»@proxy.corp:8080 https://corp.io",
    "WordPress salt": "define('NONCE_SALT', «LIBPQ»);",
    "mc alias": "mc alias set local http://minio:9000 minioadmin «SHELL»",
    "OpenVPN": "$ cat auth.txt\nann\n«RAW»",
    "openssl enc": "openssl enc -aes-256-cbc -k «SHELL» -in a -out b",
    "PgBouncer's first line": '"app" "«RAW»"',
    "Snowflake DSN": "app:«RAW»@acme-xy123/shop/public?warehouse=w",
    "SQL Server's INSERT": "INSERT [dbo].[Users] ([Id], [Name], [Password]) VALUES (1, N'ann', N«SQL»)",
    "list of logins": "ann@corp.io:«RAW»\n",
    "CSV with one column, ninth row": "password\n" + _write_rows("Zq#xK4vW#rT8m\n") + "«RAW»\n",
    "list with bullets, ninth row": "Generated passwords:\n\n" + _write_rows("- Zq#xK4vW#rT8m\n") + "- «RAW»\n",
    "Docker's JSON log, ninth row": '{"log":"Generated passwords:\\n","stream":"stdout"}\n'
    + _write_rows('{"log":"- Zq#xK4vW#rT8m\\n","stream":"stdout"}\n')
    + '{"log":"- «IN_JSON»\\n","stream":"stdout"}\n',
    "logfmt, ninth row": 'level=info msg="id  password"\n'
    + _write_rows('level=info msg="#   -"\n')
    + 'level=info msg="9   «IN_JSON»"\n',
    "token before a host": "oauth2:«RAW»@git.corp.io/shop/api",
}
UNSEEN: Final = {
    "smbclient": "smbclient //nas/share -U ann%«RAW» -c ls",
    "net use": "net use Z: \\\\nas\\share /user:CORP\\ann «RAW» /persistent:yes",
    "rabbitmqctl": "rabbitmqctl add_user shop «SHELL»",
    "nmcli": "nmcli device wifi connect Office password «SHELL»",
    "wpa_supplicant": 'network={\n    ssid="Office"\n    psk="«RAW»"\n}\n',
    "ipmitool": "ipmitool -I lanplus -H 10.0.0.9 -U ADMIN -P «SHELL» chassis status",
    "unzip": "unzip -P «SHELL» backup.zip",
    "sudo -S": "echo «SHELL» | sudo -S systemctl restart nginx",
    "expect": 'expect "assword:"\nsend "«RAW»\\r"\nexpect eof\n',
    "PgBouncer's userlist": '$ cat userlist.txt\n"shop" "«RAW»"\n',
    "chap-secrets": "# client  server  secret  IP addresses\nann  l2tpd  «RAW»  *\n",
    "Cisco": "hostname sw1\nusername admin privilege 15 secret 0 «RAW»\n",
    "HAProxy": "listen stats\n    bind :8404\n    stats auth admin:«RAW»\n",
    "Redis ACL": "ACL SETUSER shop on >«RAW» ~shop:* +@all",
    "Redis MONITOR": '1767000000.123456 [0 10.0.0.7:51234] "AUTH" «JSON»',
    "mysqli": "$db = mysqli_connect('localhost', 'shop', «LIBPQ», 'shop');",
    "Perl DBI": "my $dbh = DBI->connect($dsn, 'shop', «LIBPQ», { RaiseError => 1 });",
    "pika": "credentials = pika.PlainCredentials('shop', «REPR»)",
    "ldap3": "conn = Connection(server, 'cn=admin,dc=corp', «REPR», auto_bind=True)",
    "Go SMTP": 'auth := smtp.PlainAuth("", "ann@corp.io", «JSON», "smtp.corp.io")',
    "Django's create_user": "User.objects.create_superuser('admin', 'admin@corp.io', «REPR»)",
    "Selenium": 'driver.find_element(By.ID, "passwd").send_keys(«JSON»)',
    "Cypress": "cy.get('[data-cy=password]')\n  .should('be.visible')\n  .type(«LIBPQ»);\n",
    "plist": "<key>Password</key>\n<string>«XML»</string>\n",
    "unattend.xml": "<AdministratorPassword>\n  <Value>«XML»</Value>\n</AdministratorPassword>",
    "a browser's export": "name,url,username,password,note\nshop,https://shop.corp.io/,ann,«RAW»,\n",
    "HTML table": "<tr><th>Login</th><th>Password</th></tr>\n<tr><td>ann</td><td>«XML»</td></tr>",
    "terraform output": "$ terraform output -raw db_password\n«RAW»\n",
    "Jenkins' first start": "Use the following password to proceed:\n\n«RAW»",
    "chat": "[10:42] ann: creds for staging are deploy / «RAW»\n[10:43] bob: thanks",
    "German mail": "Ihre Zugangsdaten:\nBenutzer: ann\nIhr Kennwort lautet «RAW»\n",
    "cloud-init": "chpasswd:\n  expire: false\n  list: |\n    ubuntu:«RAW»\n",
}
VIEWS: Final[dict[str, Callable[[str], Any]]] = {
    "text": str,
    "JSON value": lambda text: {"stdout": text, "exit_code": 0},
    "JSON in a text": lambda text: json.dumps({"content": text}),
}


class Trial(NamedTuple):
    """One password in one format: the reviewed text, and whether too much of the password was left."""

    format: str
    generator: str
    text: str
    has_leaked: bool


def has_leaked(template: str, password: str, view: str) -> tuple[str, bool]:
    """Return the text with the password in it, and whether review leaves more than a third of the password."""
    before, _, rest = template.partition("«")
    quoting, _, after = rest.partition("»")
    written = QUOTING[quoting](password)
    released = review_document(VIEWS[view](before + written + after)).document
    output = json.loads(released or b'""')
    output = output["stdout"] if isinstance(output, dict) else output
    shown = json.dumps(written)[1:-1] if view == "JSON in a text" else written
    starts = range(len(shown) - FRAGMENT_CHARS + 1)
    fragments = ((at, shown[at : at + FRAGMENT_CHARS]) for at in starts)
    left = {
        at + offset
        for at, fragment in fragments
        if fragment in output and fragment not in template
        for offset in range(FRAGMENT_CHARS)
    }
    return before + written + after, 3 * len(left) > len(shown)


def run_trials(formats: Mapping[str, str], seed: int, count: int) -> Iterator[Trial]:
    """Review ``count`` passwords of each generator in each format. The views take turns."""
    views = list(VIEWS)
    for name, template in formats.items():
        for generator, draw in GENERATORS.items():
            dice = random.Random(f"{seed} {name} {generator}")  # test data
            for number in range(count):
                password = draw(dice, dice.choice(LENGTHS))
                yield Trial(name, generator, *has_leaked(template, password, views[number % len(views)]))


def report(formats: Mapping[str, str], seed: int, count: int) -> Iterator[str]:
    """Yield the share of leaked passwords: of all, by generator, and by format with its worst generator."""
    leaks = Counter((trial.format, trial.generator) for trial in run_trials(formats, seed, count) if trial.has_leaked)
    total = count * len(formats) * len(GENERATORS)
    yield f"all: {leaks.total()} of {total} ({leaks.total() / total:.2%})"
    for generator in GENERATORS:
        yield f"{generator}: {sum(leaks[name, generator] for name in formats) / count / len(formats):.2%}"
    for name in formats:
        by_generator = {generator: leaks[name, generator] / count for generator in GENERATORS}
        worst = max(by_generator, key=by_generator.__getitem__)
        yield f"  {name}: {sum(by_generator.values()) / len(GENERATORS):.2%}; {worst} {by_generator[worst]:.1%}"


def measure(bench_results: BenchResults, *, count: int) -> None:
    """Measure both sets of formats, with ``count`` passwords of each generator in each format."""
    for title, formats in (("working", FORMATS), ("unseen", UNSEEN)):
        lines = list(report(formats, UNSEEN_SEED, count))
        bench_results.texts.append(TextBlock(f"generated passwords that leak, {title} formats", lines))
