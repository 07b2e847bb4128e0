"""Install a Debian package on a node that was set up before gitmesh needed it."""

from __future__ import annotations

import shutil

from gitmesh.host.node.programs import ContainerError, last_line, run


def install_package(name: str) -> None:
    """Install the package `name` unless its program exists. Raises `ContainerError`.

    This can take minutes, so call it outside the pull. needrestart is suspended because it restarts services.
    """
    if shutil.which(name):
        return
    apt = ("env", "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "apt-get", "-qq")
    run(*apt, "update")  # one broken source must not prevent the installation
    done = run(*apt, "-oDPkg::Lock::Timeout=300", "install", "--no-install-recommends", "--no-remove", name)
    if done.returncode:
        raise ContainerError(f"apt-get install {name} failed: {last_line(done.stderr)}")
