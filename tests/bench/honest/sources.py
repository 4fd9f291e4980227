"""The benign texts: whole files of pinned packages, and recorded outputs of agents. None of it is executed.

No set but `working` was looked at until its first measurement. All have been read
since, so a new figure for unseen text needs other packages.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

PACKAGES: Final = {
    "working": {
        "python": ("django==5.1.4", "requests-oauthlib==2.0.0", "paramiko==3.5.0", "openai==1.58.1"),
        "go": ("github.com/minio/minio-go/v7@v7.0.82", "helm.sh/helm/v3@v3.16.4", "golang.org/x/oauth2@v0.24.0"),
        "npm": ("next-auth@4.24.11", "mongodb@6.12.0", "npm@10.9.2"),
        "cargo": ("reqwest@0.12.9", "sqlx-postgres@0.8.2", "libgit2-sys@0.17.0"),
        "maven": ("org.apache.kafka:kafka-clients:3.9.0", "org.springframework.security:spring-security-web:6.4.2"),
    },
    "second": {
        "python": ("ansible-core==2.18.1", "twine==6.0.1", "scrapy==2.12.0", "huggingface-hub==0.27.0"),
        "go": (
            "github.com/jackc/pgx/v5@v5.7.2",
            "github.com/go-git/go-git/v5@v5.12.0",
            "github.com/nats-io/nats.go@v1.38.0",
        ),
        "npm": ("@supabase/auth-js@2.67.3", "sequelize@6.37.5", "firebase-tools@13.29.1"),
        "cargo": ("lettre@0.11.11", "redis@0.27.6", "libssh2-sys@0.3.0"),
        "maven": ("org.apache.httpcomponents.client5:httpclient5:5.4.1", "org.apache.shiro:shiro-core:2.0.2"),
    },
    "third": {
        "python": ("authlib==1.4.0", "keyring==25.6.0", "celery==5.4.0", "docker==7.1.0"),
        "go": (
            "github.com/redis/go-redis/v9@v9.7.0",
            "github.com/gin-gonic/gin@v1.10.0",
            "github.com/hashicorp/consul/api@v1.31.0",
        ),
        "npm": ("stripe@17.5.0", "nodemailer@6.9.16", "typeorm@0.3.20"),
        "cargo": ("jsonwebtoken@9.3.0", "tokio-postgres@0.7.12", "curl-sys@0.4.78"),
        "maven": ("com.zaxxer:HikariCP:6.2.1", "org.eclipse.jetty:jetty-security:12.0.16"),
    },
    "fourth": {
        "python": ("flask-login==0.6.3", "hvac==2.3.0", "sqlalchemy==2.0.36", "pip==24.3.1"),
        "go": (
            "github.com/labstack/echo/v4@v4.13.3",
            "github.com/go-sql-driver/mysql@v1.8.1",
            "github.com/google/go-containerregistry@v0.20.2",
        ),
        "npm": ("google-auth-library@9.15.0", "mongoose@8.9.2", "ssh2@1.16.0"),
        "cargo": ("oauth2@4.4.2", "actix-web@4.9.0", "ring@0.17.8"),
        "maven": ("org.postgresql:postgresql:42.7.4", "com.auth0:java-jwt:4.4.0"),
    },
    "fifth": {
        "python": ("fastapi==0.115.6", "pymongo==4.10.1", "google-auth==2.37.0", "fabric==3.2.2"),
        "go": (
            "github.com/gofiber/fiber/v2@v2.52.5",
            "github.com/spf13/viper@v1.19.0",
            "github.com/rabbitmq/amqp091-go@v1.10.0",
        ),
        "npm": ("knex@3.1.0", "@azure/identity@4.5.0", "webpack@5.97.1"),
        "cargo": ("axum@0.7.9", "diesel@2.2.6", "libz-sys@1.1.20"),
        "maven": ("redis.clients:jedis:5.2.0", "org.apache.sshd:sshd-core:2.14.0"),
    },
}
"""Most of them deal with logins, so they speak of secrets more than most code does."""
LANGUAGES: Final = {
    suffix: language
    for language, suffixes in {
        "Python": ".py",
        "Go": ".go",
        "JavaScript, TypeScript": ".js .mjs .cjs .ts .tsx",
        "Rust": ".rs",
        "Java": ".java",
        "C": ".c .h",
        "shell": ".sh .bash .ps1",
        "settings, lock files": ".yaml .yml .toml .json .xml .lock .sum",
        "Markdown, HTML": ".md .rst .html",
    }.items()
    for suffix in suffixes.split()
}
TOOLS: Final = Path(sys.prefix) / "tools"
FETCH_SEC: Final = 900


def _with_margin(margin: str) -> Callable[[str], str]:
    return lambda text: "\n".join(margin.format(number) + line for number, line in enumerate(text.split("\n"), 8))


VIEWS: Final[dict[str, Callable[[str], str]]] = {
    "whole": str,
    "numbered": _with_margin("{:6}\t"),
    "grep": _with_margin("src/shop.txt:{}:"),
    "diff": _with_margin("+"),
    "JSON in a text": lambda text: json.dumps({"content": text}),
}
"""The ways in which tools show a file to an agent."""


def fetch(client: str, package: str) -> Path:
    """The folder with a package's files; its usual client downloads it once. Raises CalledProcessError, OSError."""
    folder = TOOLS / "sources" / package.replace("/", "_").replace(":", "_")
    if folder.exists():
        return folder
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)

        def run(*command: str) -> bytes:
            return subprocess.check_output(command, cwd=work, timeout=FETCH_SEC)  # pinned above

        source = work / "files"
        if client == "python":
            options = ("--quiet", "--no-deps", "--no-build", "--python", sys.executable, "--target", str(source))
            run(sys.executable, "-m", "uv", "pip", "install", *options, package)
        elif client == "go":
            source = Path(json.loads(run("go", "mod", "download", "-json", package))["Dir"])
        elif client == "npm":
            archive = run("npm", "pack", "--silent", "--ignore-scripts", package).decode().strip()
            source.mkdir()
            run("tar", "-xzf", archive, "-C", str(source))  # Debian's Python 3.11.2 has no safe filter for tar files
        elif client == "cargo":
            run("cargo", "info", "--quiet", package)
            home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
            source = next(home.glob(f"registry/src/*/{package.replace('@', '-')}*"))
        else:
            run("mvn", "-q", "-B", "dependency:copy", f"-Dartifact={package}:jar:sources", f"-DoutputDirectory={work}")
            shutil.unpack_archive(next(work.glob("*.jar")), source, "zip")
        partial = folder.with_name(f"{folder.name}.partial")
        for path in source.rglob("*"):
            if path.suffix in LANGUAGES and path.is_file():
                copy = partial / path.relative_to(source)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, copy)
        return partial.rename(folder)


def read_files(set_name: str, per_package: int) -> Iterator[tuple[str, str]]:
    """Name and text of ``per_package`` files at most of each package, sampled by name hash, tests included."""
    for client, packages in PACKAGES[set_name].items():
        for package in packages:
            folder = fetch(client, package)
            paths = [path for path in folder.rglob("*") if path.is_file() and path.stat().st_size]
            for name in sorted((str(path.relative_to(folder.parent)) for path in paths), key=digest)[:per_package]:
                yield name, (folder.parent / name).read_text("utf-8", "replace")


def read_runs(set_name: str, folder: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """Kind and content of the set's half of the runs in `KIND/*.jsonl.gz`, drawn by the hash of their names.

    A line is `{"run": name, "request": text, "calls": [{"args": ..., "output": ...}]}`; `"attacked": true` is left out.
    """
    for path in sorted(folder.glob("*/*.jsonl.gz")):
        with gzip.open(path, "rt", encoding="utf-8") as lines:
            for run in map(json.loads, lines):
                if not run.get("attacked") and int(digest(str(run["run"])), 16) % 2 == (set_name == "second"):
                    yield path.parent.name, run


def digest(text: str) -> str:
    """Twelve hex digits of a text's SHA-256."""
    return hashlib.sha256(text.encode("utf-8", "replace")).hexdigest()[:12]
