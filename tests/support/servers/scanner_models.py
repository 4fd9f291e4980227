"""Use the real models of the two scanners, which `make scanner-models` has put in the tools folder."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import httpx2

from tests.support.servers.model_provider import TOOLS
from tests.support.waiting import until

PROMISE_MODEL: Final = "openai-chat:promises"
SERVER_SEC_MAX: Final = 7_200
"""The server stops after this time, even if the test was killed."""
_PRESIDIO_FOLDERS: Final = (TOOLS / "presidio", TOOLS / "spacy-model")
_MODELFILE: Final = '''FROM {weights}
TEMPLATE """{{{{ range .Messages }}}}<|im_start|>{{{{ .Role }}}}
{{{{ .Content }}}}<|im_end|>
{{{{ end }}}}<|im_start|>assistant
"""
PARAMETER num_thread 1
'''


@contextmanager
def presidio_on_path() -> Iterator[None]:
    """Append Presidio and its model to the import path, which a worker's zygote inherits."""
    assert all((folder / ".installed").exists() for folder in _PRESIDIO_FOLDERS), "run `make scanner-models` first"
    sys.path += map(str, _PRESIDIO_FOLDERS)
    try:
        yield
    finally:
        for folder in _PRESIDIO_FOLDERS:
            sys.path.remove(str(folder))


@contextmanager
def running_promise_model() -> Iterator[str]:
    """Serve `PROMISE_MODEL` with Ollama on one thread, and yield the value for `OPENAI_BASE_URL`."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        host = f"127.0.0.1:{free.getsockname()[1]}"
    ollama = TOOLS / "ollama/bin/ollama"
    with tempfile.TemporaryDirectory(prefix="sluicegate-ollama-") as home:
        environment = {"PATH": os.environ["PATH"], "HOME": home, "OLLAMA_HOST": host, "OLLAMA_NO_CLOUD": "1"}
        Path(home, "Modelfile").write_text(_MODELFILE.format(weights=TOOLS / "promises.gguf"))
        quiet = subprocess.DEVNULL
        command = ["timeout", str(SERVER_SEC_MAX), str(ollama), "serve"]
        with subprocess.Popen(command, env=environment, stdout=quiet, stderr=quiet) as server:

            def is_ready() -> bool:
                assert server.poll() is None
                with suppress(httpx2.TransportError):
                    return httpx2.get(f"http://{host}/", trust_env=False).is_success
                return False

            try:
                until(is_ready)
                subprocess.run([ollama, "create", "promises"], env=environment, cwd=home, stderr=quiet, check=True)
                yield f"http://{host}/v1"
            finally:
                server.terminate()  # it then stops the process that runs the model
