"""How `gitmesh exec` separates its own options from those of the command, and selects a container."""

import pytest

from gitmesh.app.errors import UsageError
from gitmesh.app.services.exec import select_container
from gitmesh.cli.commands.exec import exec_
from gitmesh.core.model.declaration import ContainerSpec, PublishSpec


@pytest.mark.parametrize(
    ("line", "command", "user"),
    [
        ("gitea df -h", "df -h", None),
        ("gitea ps -u git", "ps -u git", None),
        ("-u root gitea --container web ls -l", "ls -l", "root"),
        ("gitea --user=root git log -- file", "git log -- file", "root"),
        ("gitea --db -- -c SELECT", "-c SELECT", None),
        ("gitea --db -At -c SELECT", "-At -c SELECT", None),
        ("--user=root -- gitea ls -l", "ls -l", "root"),
        ("-it gitea sh -i", "sh -i", None),
        ("gitea -i -t -u root sh", "sh", "root"),
        ("gitea --db -it", "", None),
        ("gitea --db -t -c SELECT", "-t -c SELECT", None),
        ("gitea --user root", "", "root"),
    ],
)
def test_options_after_the_command_belong_to_it(line, command, user):
    parsed = exec_.make_context("exec", line.split(), help_option_names=["-h", "--help"]).params
    assert (parsed["name"], " ".join(parsed["command"]), parsed["user"]) == ("gitea", command, user)


def test_default_container_is_the_namesake_or_the_only_one_with_ports():
    worker = ContainerSpec("docker.io/app:1")
    web = ContainerSpec(worker.image, publish=(PublishSpec("10.7.0.11", 31000, 80, "tcp", "mesh"),))
    assert select_container("shop@athens", {"worker": worker}, None) == "worker"
    assert select_container("shop@athens", {"worker": worker, "web": web}, None) == "web"
    assert select_container("shop@athens", {"web": web, "shop": worker}, None) == "shop"
    with pytest.raises(UsageError):
        select_container("shop@athens", {"web": web, "api": web}, None)
