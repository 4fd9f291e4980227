"""Docker's API from a podman of the test's own, for testcontainers on a machine that can pull no image."""

from __future__ import annotations

import io
import os
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from testcontainers.core.container import DockerContainer

from tests.support.project_sources import ROOT
from tests.support.waiting import until

IMAGE: Final = "localhost/empty"
_CONFIG: Final = """
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "{folder}/tmp"
[network]
network_config_dir = "{folder}/networks"
"""


def _build_image() -> bytes:
    """An image with only the links into `/usr` that Debian has."""
    with tarfile.open(fileobj=(content := io.BytesIO()), mode="w") as archive:
        for name in ("bin", "lib", "lib64"):
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, f"usr/{name}"
            archive.addfile(link)
    return content.getvalue()


@contextmanager
def running_podman(folder: Path) -> Iterator[str]:
    """Yield the value for `DOCKER_HOST`. ``folder`` must have a short path, because it holds sockets."""
    (folder / "containers.conf").write_text(_CONFIG.format(folder=folder))
    environment, url = os.environ | {"CONTAINERS_CONF": f"{folder}/containers.conf"}, f"unix://{folder}/socket"
    podman = ["podman", f"--root={folder}/images", f"--runroot={folder}/run", "--storage-driver=vfs"]
    subprocess.run(
        [*podman, "import", "-q", "-", IMAGE], input=_build_image(), env=environment, check=True, timeout=120
    )
    with subprocess.Popen([*podman, "system", "service", "--time=900", url], env=environment) as service:
        try:
            until((folder / "socket").exists)
            yield url
        finally:
            service.terminate()


def build_python_container(*args: str) -> DockerContainer:
    """A container that runs this Python for at most 15 minutes, from read-only mounts and on the host's network."""
    container = DockerContainer(IMAGE, network_mode="host").with_command(["timeout", "900", sys.executable, *args])
    for path in {"/usr", sys.base_prefix, sys.prefix, str(ROOT), "/etc/passwd", "/etc/ld.so.cache"}:
        container.with_volume_mapping(path, path)
    return container
