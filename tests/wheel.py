"""Install gitmesh as users do: from a wheel, on the newest Python, with the newest dependencies."""

import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.real import PROJECT, require


def run(*command, **options):
    """Run a command that must succeed, and return its output."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def uv(*arguments, **options):
    return run(sys.executable, "-m", "uv", *arguments, **options)


@contextmanager
def installed_wheel():
    """Yield the prefix of an installation. It is inside the checkout, where booted machines can read it."""
    require(shutil.which("micromamba"), "micromamba is not installed")
    with TemporaryDirectory(prefix="wheel.", dir=PROJECT / ".venv") as folder:
        Path(folder).chmod(0o755)
        prefix = Path(folder, "python")
        run("micromamba", "create", "-y", "-q", "-p", prefix, "-c", "conda-forge", "python>=3.15")
        uv("build", "--wheel", "--no-build-isolation", "--python", sys.executable, "-o", folder, PROJECT)
        (wheel,) = Path(folder).glob("*.whl")
        uv("pip", "install", "--python", prefix, "--only-binary=:all:", "--compile-bytecode", wheel)
        yield prefix
