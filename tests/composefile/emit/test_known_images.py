"""Built-in image facts are applied only if valid, and the lint accepts the result."""

import pytest

from gitmesh.catalogue.image_facts import image_warnings
from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module_yaml import format_document
from gitmesh.composefile.read.load import load
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.images.registry import RemoteImage, full_image_name
from tests.composefile.drafts import DIGEST, draft_compose, ledger_messages, refusals_for, template_mesh


@pytest.mark.parametrize(
    "keys",
    [
        "command: [other]",
        "healthcheck: {test: 'check $$A_PASSWORD $$B_PASSWORD'}",
        "healthcheck: {test: 'check --token GMCANARY3'}",
    ],
)
def test_lint_accepts_secrets_kept_as_variables(folder, keys):
    secrets = "environment: {A_PASSWORD: GMCANARY1, B_PASSWORD: GMCANARY2}"
    done = draft_compose(folder, f"services: {{web: {{image: 'outlinewiki/outline:1', {secrets}, {keys}}}}}")
    assert "env-file" in done.module["containers"]["web"]
    module = (
        template_mesh()
        .with_files({"modules/app/module.yaml": format_document(done.module)})
        .mesh.modules["app"]
    )
    assert [each.message for each in image_warnings(module)] == []


@pytest.mark.parametrize(
    ("part", "path"),
    [
        ("image: jellyfin/jellyfin", "/health"),
        ("image: prom/prometheus", "/-/ready"),
        ("image: ghcr.io/goauthentik/server, command: server", "/-/health/live/"),
        ("image: prom/prometheus, command: [--web.route-prefix=/a]", None),
        ("image: grafana/grafana, ports: ['80:8080']", None),
        ("image: grafana/grafana, entrypoint: [other]", None),
    ],
)
def test_health_path_is_probed_only_if_known(folder, part, path):
    health = draft_compose(folder, f"services: {{web: {{{part}}}}}").module["containers"]["web"]["health"]
    assert health.get("http", {}).get("path") == path


@pytest.mark.parametrize(
    ("image", "user", "number"),
    [("gotenberg/gotenberg", "gotenberg", "1001:1001"), ("memcached", "memcache", "11211:11211")],
)
def test_known_image_user_id_needs_no_review(folder, image, user, number):
    part = f"image: '{image}:1', environment: {{KEY_FILE: /run/secrets/key}}, secrets: [key]"
    file = folder / "compose.yaml"
    file.write_text(f"services: {{web: {{{part}}}}}\nsecrets: {{key: {{environment: KEY}}}}")
    done = draft_module(
        load([file]),
        "app",
        template_mesh().mesh,
        images={full_image_name(f"{image}:1"): RemoteImage(DIGEST, user)},
    )
    assert done.module["containers"]["web"]["reads-as"] == number
    assert "web.user" not in ledger_messages(done, Disposition.ASKS)


@pytest.mark.parametrize(
    ("tag", "path"),
    [("17", "/var/lib/postgresql/data"), ("18.1", "/var/lib/postgresql"), ("latest", "/var/lib/postgresql")],
)
def test_postgres_data_path_follows_its_version_106_known_data_path_is_never_a_cache(folder, tag, path):
    done = draft_compose(folder, f"services: {{db: {{image: 'postgres:{tag}'}}}}")
    assert list(done.module["containers"]["db"]["mounts"]) == [path]
    assert not refusals_for(done)


def test_what_an_image_is_known_to_keep_is_no_cache_whatever_it_is_called(folder):
    done = draft_compose(folder, "services: {web: {image: bbilly1/tubearchivist, volumes: ['cache:/cache']}}")
    assert done.module["requires"]["cache"] == {"host": "directory"}


@pytest.mark.parametrize("image", ["a/as-mastodon:1", "a/begins-as-root:1"])
@pytest.mark.parametrize("keys", ["secrets: [key]", "secrets: [key], environment: [A_FILE=/run/secrets/key]"])
def test_user_defined_in_the_image_can_read_its_secrets(folder, image, keys):
    text = f"services: {{web: {{image: '{image}', {keys}}}}}\nsecrets: {{key: {{file: key}}}}"
    done = draft_compose(folder, text, key="GMCANARY1")
    assert "web.user" not in ledger_messages(done, Disposition.ASKS)
    files = {
        "modules/app/module.yaml": format_document(done.module),
        "assignments/athens/app.yaml": b"values: {web.name: app.example.org}",
    }
    resolution, _ = template_mesh().with_files(files).resolve()
    (file,) = (
        build_declarations(resolution)["athens"].assignments["app@athens"].containers["web"].files.values()
    )
    assert (file.secret, file.mode) == (True, "0444")


def test_private_key_file_stays_private(folder):
    (folder / "key").touch(0o600)
    done = draft_compose(
        folder, "services: {web: {image: a/b:1, secrets: [key]}}\nsecrets: {key: {file: key}}"
    )
    assert "reads-as" not in done.module["containers"]["web"]


@pytest.mark.parametrize(("tag", "reader"), [("6", "33:33"), ("6-fpm-alpine", "anybody"), ("cli", "anybody")])
def test_wordpress_reads_its_password_as_the_runtime_user(folder, tag, reader):
    part = f"image: 'wordpress:{tag}', environment: {{WORDPRESS_DB_PASSWORD: GMCANARY1}}"
    web = draft_compose(folder, f"services: {{web: {{{part}}}}}").module["containers"]["web"]
    assert "WORDPRESS_DB_PASSWORD_FILE" in web["env"] and web["reads-as"] == reader
