"""A real Keycloak with TLS on loopback. `make tools` installs it; its database is in memory."""

from __future__ import annotations

import os
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import httpx2
import psutil

from tests.support.waiting import until

HOME: Final = Path(sys.prefix) / "tools" / "keycloak"
PASSWORD: Final = "only-for-tests"
START_SEC_MAX: Final = 400


def certificate(folder: Path) -> tuple[Path, Path]:
    """Create a self-signed certificate for this machine, and its key."""
    cert, key = folder / "cert.pem", folder / "key.pem"
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -addext"
    names = "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:127.0.7.1"
    subprocess.run([*make.split(), names, "-out", cert, "-keyout", key], check=True, capture_output=True)
    return cert, key


def free_port_on(host: str) -> int:
    """A port that nothing uses on this address now."""
    with socket.create_server((host, 0)) as probe:
        return int(probe.getsockname()[1])


class Keycloak:
    """An admin client for the realm `acme`."""

    def __init__(self, http: httpx2.Client, process: subprocess.Popen[bytes], log: Path) -> None:
        self._http, self._process, self._log = http, process, log
        self.issuer = str(http.base_url.join("/realms/acme"))

    def _token(self) -> str:
        assert self._process.poll() is None, self._log.read_text()
        form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
        with suppress(httpx2.TransportError):
            answer = self._http.post("/realms/master/protocol/openid-connect/token", data=form)
            return str(answer.json()["access_token"]) if answer.is_success else ""
        return ""

    def admin(self, method: str, path: str, body: Any = None) -> None:
        """Call its administration below `/admin/realms`, once it has started."""
        headers = {"authorization": f"Bearer {until(self._token, self._log.read_text, START_SEC_MAX)}"}
        answer = self._http.request(method, f"/admin/realms{path}", json=body, headers=headers)
        assert answer.is_success, answer.text


@contextmanager
def starting_keycloak(folder: Path, cert: Path, key: Path) -> Iterator[Keycloak]:
    """Keycloak until the block ends; the block begins while it still starts.

    It has an address of its own: so it is another site for a browser, and no other test takes its port meanwhile.
    """
    assert HOME.exists(), "Keycloak is not installed; run `make tools`"
    port = free_port_on("127.0.7.1")
    url, log = f"https://127.0.7.1:{port}", folder / "keycloak.log"
    options = {
        "KC_HOSTNAME": url,
        "KC_HTTP_HOST": "127.0.7.1",
        "KC_HTTPS_PORT": str(port),
        "KC_HTTPS_CERTIFICATE_FILE": str(cert),
        "KC_HTTPS_CERTIFICATE_KEY_FILE": str(key),
        "KC_CACHE": "local",
        "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
        "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD,
        "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1",
    }
    command, trusted = [str(HOME / "bin" / "kc.sh"), "start", "--optimized"], ssl.create_default_context(cafile=cert)
    with (
        log.open("wb") as log_file,
        httpx2.Client(base_url=url, verify=trusted, timeout=120, trust_env=False) as http,
        subprocess.Popen(command, env=os.environ | options, stdout=log_file, stderr=log_file) as process,
    ):
        try:
            yield Keycloak(http, process, log)
        finally:
            script = psutil.Process(process.pid)
            for item in (script, *script.children(recursive=True)):  # Java is a child of the script
                with suppress(psutil.NoSuchProcess):
                    item.kill()
