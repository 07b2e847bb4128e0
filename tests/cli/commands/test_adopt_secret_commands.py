"""The `hand` command printed by `node adopt` supplies the application's exact key."""

import json
import re
import shutil
import subprocess

import pytest

from tests.cli.commands.test_adopt_draft import container
from tests.cli.commands.test_node_adopt import adopt
from tests.template import TEMPLATE

MODULE = """\
module: wiki
requires:
  key: {{module: secret, form: base64, length: 43, takes: never, source: operator}}
containers:
  app:
    image: docker.io/example/wiki:2@sha256:{digest}
    env: {{{variable}: {{file: '{text}'}}}}
"""
DOCKER = r"""docker() { case $1 in
    cp) tar -cPf - "${2#wiki-app-1:}" ;;
    inspect) printenv "$(printf %s "$3" | sed -n 's/.* "\(.*\)="}}.*/\1/p')" ;;
    *) echo "OCI runtime exec failed" ;;
esac; }
"""
"""A fake Docker for an image that contains only the application binary."""


@pytest.mark.parametrize(
    ("variable", "text", "running"),
    [
        ("KEY_FILE", "${key:value}", "KEY_FILE={file}"),
        ("FILE__KEY", "${key:value}", "KEY=sesame"),
        ("KEY_FILE", "base64:${key:value}=", "KEY=base64:sesame="),
    ],
)
def test_supplied_key_excludes_path_and_padding(tmp_path, variable, text, running):
    mesh = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    (mesh / "modules/wiki").mkdir()
    (mesh / "modules/wiki/module.yaml").write_text(
        MODULE.format(digest="0" * 64, variable=variable, text=text)
    )
    file, source = tmp_path / "key", tmp_path / "running.json"
    file.write_text("sesame\n")
    env = running.format(file=file)
    mount = {"Type": "bind", "Source": "/srv/key", "Destination": str(file), "RW": False}
    source.write_text(json.dumps([container("app", "example/wiki:2", [env], [mount])]))
    output = adopt(mesh, source=source).output
    (command,) = re.findall(r"('?docker .*) \| gitmesh hand", output)
    script = f'{DOCKER}ssh() {{ eval "$*"; }}; ssh {command}'
    assert subprocess.check_output(["env", env, "sh", "-c", script]) == b"sesame\n"
    assert set(re.findall(r"refused\[(.*?)\]", output)) == {"handed-missing"}
