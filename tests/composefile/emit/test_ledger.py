"""The ledger lists a setting as imported only if the module has it."""

from __future__ import annotations

from copy import deepcopy

import pytest
from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Disposition, Ledger
from gitmesh.composefile.reconcile.carry_over import note_edits
from tests.composefile.drafts import compose_text, draft_compose, ledger_messages


@pytest.mark.parametrize(
    "keys",
    [
        "init: true",
        "deploy: {rollback_config: {order: start-first}}",
        "tmpfs: ['/run:size=10%']",
        "tmpfs: ['/run:noexec']",
        "command: []",
        "cap_drop: [ALL]",
        "security_opt: ['no-new-privileges:true']",
        "hostname: My_Host",
        "logging: {driver: gelf}",
        "labels: {nightly.command: /backup.sh}",
        "deploy: {resources: {limits: {pids: 10}}}",
        "tmpfs: ['/run:uid=33']",
    ],
)
def test_omitted_settings_are_not_reported_as_imported(folder, keys):
    done, about = draft_compose(folder, compose_text(keys)), f"web.{keys.partition(':')[0]}"
    assert about in ledger_messages(done, Disposition.LEFT) and about not in ledger_messages(
        done, Disposition.TAKEN
    )


@pytest.mark.parametrize(
    "keys",
    [
        "init: false, read_only: false, scale: 1, network_mode: bridge, cap_add: []",
        "logging: {driver: json-file, options: {max-size: 1m}}",
        "mem_limit: 1g, deploy: {replicas: 1, resources: {limits: {memory: 1g}}}",
        "deploy: {restart_policy: {condition: any}}",
    ],
)
def test_default_behaviour_is_not_reported_as_left_out(folder, keys):
    assert not ledger_messages(draft_compose(folder, compose_text(keys)), Disposition.LEFT)


@pytest.mark.parametrize(
    ("keys", "option"),
    [
        ("volumes: [{type: volume, source: d, target: /d, volume: {subpath: a}}]", "volume.subpath"),
        ("volumes: ['/mnt/a:/a:rw,rshared']", "bind.propagation"),
        ("volumes: ['d:/a:nocopy']", "volume.nocopy"),
        ("devices: ['/dev/a:/dev/a:r']", "permissions"),
        ("secrets: [{source: s, uid: '33'}]", "uid"),
    ],
)
def test_an_option_that_nothing_reads_is_left_out(folder, keys, option):
    done = draft_compose(folder, compose_text(keys) + "secrets: {s: {environment: S}}\n")
    assert f"`{option}`" in ledger_messages(done, Disposition.LEFT)[f"web.{keys.partition(':')[0]}"]


def test_limits_are_imported_despite_replicas(folder):
    done = draft_compose(folder, compose_text("deploy: {replicas: 3, resources: {limits: {memory: 1g}}}"))
    assert done.module["containers"]["web"]["limits"] == {"memory": "1g"}
    assert "several nodes" in ledger_messages(done, Disposition.LEFT)["web.deploy"]


def test_network_with_options_needs_review(folder):
    networks = "networks: {a: {internal: true}, b: {driver: macvlan}, c: {driver: bridge}}\n"
    done = draft_compose(folder, compose_text("networks: {a: {ipv4_address: 10.0.0.2}}") + networks)
    assert ledger_messages(done, Disposition.ASKS).keys() == {
        "web",
        "web.networks",
        "networks.a",
        "networks.b",
    }
    assert not ledger_messages(done, Disposition.LEFT)


def test_dropped_tls_port_needs_review(folder):
    done = draft_compose(folder, "services: {web: {image: a/b:1, ports: ['80:80', '443:443']}}")
    assert "redirect" in ledger_messages(done, Disposition.ASKS)["web.ports"]


def test_a_log_is_not_copied_into_the_repo(folder):
    done = draft_compose(folder, compose_text("volumes: ['./e.log:/var/e.log']"), e__log="GET /?k=GMCANARY\n")
    assert not done.files and "web.volumes" in ledger_messages(done, Disposition.LEFT)


def test_unsupported_job_settings_are_not_imported(folder):
    done = draft_compose(
        folder, compose_text("restart: always", migrate="image: a/m:1, mem_limit: 1g, privileged: true")
    )
    assert ledger_messages(done, Disposition.LEFT).keys() == {"migrate.mem_limit", "migrate.privileged"}
    assert not {"migrate.mem_limit", "migrate.privileged"} & ledger_messages(done, Disposition.TAKEN).keys()


def test_boolean_may_be_a_string_and_variables_stay_strings(folder):
    web = draft_compose(folder, compose_text("tty: 'no', environment: {tty: 'no'}")).module["containers"][
        "web"
    ]
    assert "tty" not in web and web["env"] == {"tty": "no"}


def test_edits_are_recognised_however_the_entries_are_worded(folder):
    keys = "mem_limit: 1g, cpus: 2, volumes: ['./a.conf:/etc/a.conf:ro'], labels: {caddy: shop.net}"
    done = draft_compose(folder, compose_text(keys), a__conf="a = 1\n")
    done = replace(done, ledger=Ledger({replace(each, message=""): None for each in done.ledger.entries}))
    edited = deepcopy(done.module)
    edited["containers"]["web"]["limits"]["memory"] = "2g"
    del edited["requires"]["web"]
    note_edits(done, edited, edited, ["a.conf"])
    corrected = {each.about for each in done.ledger.entries if each.message}
    assert corrected == {"web", "web.ports", "web.mem_limit", "web.volumes"}
