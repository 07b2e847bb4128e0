"""The module that `gitmesh add IMAGE` derives from an image's metadata and the options."""

import pytest
from msgspec.structs import replace

from gitmesh.app.add.image_module import command_notes, module_document, written_settings
from gitmesh.app.add.image_reference import default_service_name, parse_image, split_node
from gitmesh.app.add.image_request import BackingService, ImageOptions
from gitmesh.app.add.image_settings import check_options, decide_settings, revise_settings
from gitmesh.app.errors import UsageError
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.resolver import resolve
from gitmesh.images.registry import RemoteImage
from gitmesh.repo.load.commit import load
from gitmesh.repo.load.module import read_module
from gitmesh.repo.yaml.document import read
from tests.template import TEMPLATE

DIGEST = f"sha256:{'a' * 64}"
IMAGE = f"ghcr.io/example/shop:1@{DIGEST}"


def document(ports=(3000,), config=None, **options):
    seen = RemoteImage(digest=DIGEST, ports=ports, config=config or {})
    check_options(options := ImageOptions(**options))
    return module_document("shop", IMAGE, decide_settings(IMAGE, seen, options, None))


def web(*arguments, **options):
    return document(*arguments, **options)["containers"]["web"]


def refusals(module):
    files = {
        "mesh.yaml": (TEMPLATE / "mesh.yaml").read_bytes(),
        "nodes/athens.yaml": (TEMPLATE / "nodes/athens.yaml").read_bytes(),
        "assignments/athens/shop.yaml": b"",
        "modules/shop/module.yaml": format_document(module),
        **{f"contracts/{each.name}": each.read_bytes() for each in (TEMPLATE / "contracts").iterdir()},
    }
    mesh, refused = load(files)
    return {each.code for each in (*refused, *resolve(mesh, Record()).refusals)} - {
        Code.NO_PROVIDER,
        Code.VALUE_MISSING,
        Code.SEAT_UNHELD,
    }


@pytest.mark.parametrize(
    ("argument", "name", "node"),
    [
        ("nginx:1.27", "nginx", None),
        ("localhost:5000/team/my_shop:V1@athens", "my-shop", "athens"),
        (f"example/shop@{DIGEST}", "shop", None),
        (f"example/shop:1@{DIGEST}@athens", "shop", "athens"),
    ],
)
def test_argument_names_the_service_and_node(argument, name, node):
    reference, found = split_node(argument)
    assert (default_service_name(reference), found) == (name, node)


@pytest.mark.parametrize(
    "argument", ["./compose.yaml", "gitea/", "https://example.org/a", "a/B", "a:1@sha256:0"]
)
def test_other_arguments_are_no_image(argument):
    with pytest.raises(UsageError):
        parse_image(argument)


@pytest.mark.parametrize(
    ("ports", "config", "port"),
    [
        ((22, 80, 443), {}, 80),
        ((), {"Env": ["PORT=4000"]}, 4000),
        ((8000, 9090), {"Env": ["PORT=9090"]}, 9090),
        ((), {"Healthcheck": {"Test": ["CMD", "wget", "http://localhost:81"]}}, "81/"),
        ((), {}, None),
        ((5432,), {}, None),
        ((8000, 9090), {"Healthcheck": {"Test": ["CMD", "wget", "http://localhost:9090"]}}, None),
    ],
)
def test_port_is_never_guessed(ports, config, port):
    if port is None:
        with pytest.raises(UsageError):
            web(ports, config)
    else:
        assert web(ports, config)["http"] == port


def test_health_check_keeps_its_command_and_patience():
    check = {"Test": ["CMD-SHELL", "probe ${PORT}"], "StartPeriod": 300 * 10**9}
    assert web(config={"Healthcheck": check})["health"] == {
        "command": ["sh", "-c", "probe $${PORT}"],
        "within": "390s",
    }
    assert web(config={"Healthcheck": check}, health="/up")["health"]["http"] == {
        "port": "http",
        "path": "/up",
    }
    assert "health" not in web(config={"Healthcheck": {"Test": ["NONE"]}})


@pytest.mark.parametrize(
    "text", ["${database:url}", "$${database:url}", "$$${a}", "a\nprivileged: true", "'\"{"]
)
def test_text_of_an_image_stays_literal(text):
    config = {"Healthcheck": {"Test": ["CMD", "probe", text]}, "Entrypoint": [f"/{text}/app"]}
    blob = format_document(document(config=config, workers=["app work"]))
    module, refused = read_module("modules/shop/module.yaml", read("module.yaml", blob)[0], {})
    assert not refused
    assert list(module.containers["web"].health["command"]) == ["probe", text]
    assert "".join(module.containers["worker"].entrypoint[0]) == f"/{text}/app"


@pytest.mark.parametrize("path", ["/", "/a:b,c", "/${a:b}", "/a/../b", "/a\nb"])
def test_unusable_volume_of_an_image_needs_an_option(path):
    with pytest.raises(UsageError):
        web(config={"Volumes": {path: {}}})
    assert "mounts" not in web(config={"Volumes": {path: {}}}, volumes=["none"])


def test_unusable_user_of_an_image_needs_an_option():
    seen = RemoteImage(digest=DIGEST, ports=(80,), user="${UID}")
    with pytest.raises(UsageError):
        decide_settings(IMAGE, seen, ImageOptions(), None)
    assert decide_settings(IMAGE, seen, ImageOptions(user="7"), None).user == "7"


def test_only_a_site_without_data_starts_first():
    config = {"Volumes": {"/tmp": {}, "/a/web/": {}}}
    kept = web(config=config, volumes=["/b/web"])
    assert kept["mounts"] == {"/b/web": "web-2", "/a/web": "web-3"} and "update" not in kept
    assert web(config=config, volumes=["none"])["update"] == "start-first"
    assert document(port="none")["containers"] == {"app": {"image": IMAGE}}


@pytest.mark.parametrize(
    ("entrypoint", "arguments", "command", "expected"),
    [
        (None, ["serve"], "work --queue 'a b'", {"command": ["work", "--queue", "a b"]}),
        (None, ["serve"], "a && b ${X}", {"command": ["sh", "-c", "a && b $${X}"]}),
        (["docker-entrypoint.sh"], ["node", "a.js"], "node b.js", {"command": ["node", "b.js"]}),
        (["/app"], ["serve"], "work", {"command": ["work"]}),
        (["/server"], None, "/worker", {"entrypoint": ["/worker"]}),
        (["./start.sh"], None, "celery worker", {"entrypoint": ["celery", "worker"]}),
        (["/nodejs/bin/node"], ["a.js"], "node b.js", {"entrypoint": ["/nodejs/bin/node", "b.js"]}),
        (["gunicorn", "app"], None, "celery", {"entrypoint": ["celery"]}),
        (["gunicorn"], ["--bind=:80", "app"], "celery", {"entrypoint": ["celery"]}),
        (["gunicorn"], ["app:app"], "celery worker", {"entrypoint": ["celery", "worker"]}),
        (["/app"], ["serve"], "a && b", {"entrypoint": ["sh", "-c", "a && b"]}),
        (["python"], ["app.py"], "alembic upgrade", {"entrypoint": ["alembic", "upgrade"]}),
        (["python"], ["app.py"], "work.py", {"command": ["work.py"]}),
        (["tini", "--"], ["./app"], "bin/work", {"command": ["bin/work"]}),
        (["java", "-jar", "a.jar"], None, "--work", {"command": ["--work"]}),
    ],
)
def test_command_does_not_start_the_application_again(entrypoint, arguments, command, expected):
    module = document(config={"Entrypoint": entrypoint, "Cmd": arguments}, workers=[command])
    assert module["containers"]["worker"] == {"like": "web", **expected}


def test_each_worker_gets_a_container_and_shows_its_whole_command():
    seen = RemoteImage(digest=DIGEST, ports=(80,), config={"Entrypoint": ["/app"], "Cmd": ["serve"]})
    settings = decide_settings(IMAGE, seen, ImageOptions(workers=["work", "/bin/beat"]), None)
    assert [each.partition(": ")[2] for each in command_notes(settings)] == ["/app work", "/bin/beat"]
    assert [*document(workers=["work", "beat"])["containers"]] == ["web", "worker", "worker-2"]


@pytest.mark.parametrize(
    "options",
    [
        {
            "backing": [each for each in BackingService if each not in ("mariadb", "queue")],
            "user": "node",
            "health": "/up",
        },
        {"workers": ["node b.js", "a ${X}"], "release_command": "migrate", "volumes": ["/a/", "/b", "none"]},
        {"port": "none", "health": "none"},
        {"port": "80"},
        {"backing": [BackingService.MARIADB, BackingService.QUEUE], "databases": ["cache"]},
    ],
)
def test_module_reads_back_as_its_options(options):
    check = {"Test": ["CMD", "probe", "${X}"], "StartPeriod": 300 * 10**9}
    config = {"Entrypoint": ["/bin/node"], "Cmd": ["a.js"], "Volumes": {"/srv": {}}, "Healthcheck": check}
    module = document(config=config, **options)
    settings = written_settings(module, next(iter(module["containers"])))
    assert module_document("shop", IMAGE, settings) == module
    for seen in (RemoteImage(digest=""), RemoteImage(digest=DIGEST, config=config)):
        assert replace(revise_settings(settings, ImageOptions(**options), seen), entrypoint=()) == settings


@pytest.mark.parametrize(
    "options",
    [
        {"port": "80:8080"},
        {"health": "health"},
        {"health": "/up", "port": "none"},
        {"user": "a b"},
        {"volumes": ["data"]},
        {"volumes": ["/srv:/data"]},
        {"workers": ["'"]},
        {"release_command": " "},
        {"backing": [BackingService.POSTGRES, BackingService.MARIADB]},
        {"backing": [BackingService.REDIS, BackingService.QUEUE]},
    ],
)
def test_invalid_options_are_refused(options):
    with pytest.raises(UsageError):
        check_options(ImageOptions(**options))


def test_module_with_backing_services_resolves():
    backing = [each for each in BackingService if each not in ("mariadb", "queue")]
    assert not refusals(document(backing=backing, workers=["work"], user="node"))


def test_job_with_its_own_entrypoint_resolves():
    module = document(config={"Entrypoint": ["node", "a.js"]}, release_command="node b.js")
    assert not refusals(module)


@pytest.mark.parametrize(
    ("volumes", "backing", "event"),
    [
        (["/data"], [], "init"),
        (["/data"], [BackingService.REDIS], "init"),
        (["/data"], [BackingService.POSTGRES], "release"),
        ([], [], "release"),
    ],
)
def test_release_command_can_migrate_a_database_in_a_volume(volumes, backing, event):
    module = document(volumes=volumes, backing=backing, release_command="migrate", workers=["work"])
    assert module["jobs"]["release"]["at"] == event and not refusals(module)


@pytest.mark.parametrize(
    "mappings",
    [
        ["GMCANARY"],
        ["1=${a:b}"],
        ["A="],
        ["A=GMCANARY"],
        ["A=${GMCANARY}"],
        ["A=${a:b}\nGMCANARY"],
        ["A=${a:b}", "A=${a:c}"],
    ],
)
def test_malformed_mapping_is_refused_without_its_text(mappings):
    with pytest.raises(UsageError) as raised:
        check_options(ImageOptions(mappings=mappings))
    assert "GMCANARY" not in raised.value.message


def test_capitals_are_corrected_except_in_the_tag():
    with pytest.raises(UsageError, match="/acme/site:RC1"):
        parse_image("example.org/Acme/Site:RC1")


@pytest.mark.parametrize(("has_replicas", "kind"), [(False, "directory"), (True, "volume")])
def test_private_redis_keeps_its_data_unless_replicas_rule_that_out(has_replicas, kind):
    settings = written_settings(document(backing=[BackingService.REDIS]), "web")
    module = module_document("shop", IMAGE, replace(settings, has_disposable_queue=has_replicas))
    assert module["requires"]["queue"] == {"host": kind}
    assert module["containers"]["web"]["update"] == "start-first"
    assert module_document("shop", IMAGE, written_settings(module, "web")) == module
