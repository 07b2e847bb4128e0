"""Import every key and value form that the Compose specification's schema defines.

A setting must change the module, be reported as a question or as left out, or be listed in `NO_EFFECT`. The
module must resolve once the suggested answers are given.
"""

from __future__ import annotations

import json
import re
from fnmatch import fnmatchcase

import pytest

from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.read.schema import schema
from tests.composefile.drafts import draft_compose, refusals_for

pytestmark = pytest.mark.integration

SAMPLES = {
    "image": ["a/c", "host.example:5000/a/c:2", f"a/c@sha256:{'1' * 64}"],
    "cap_add.0": ["NET_ADMIN", "cap_sys_time", "ALL", "_x"],
    "*cpus": ["0.5", "0.0001", "0"],
    "mem_limit shm_size *.memory *.size": ["1.5gb", "512M", "0", "-1"],
    "*period *interval *timeout": ["1m30s", "10h"],
    "healthcheck.test.0": ["NONE", "CMD"],
    "healthcheck.retries ulimits.*": ["7", "0", "-1"],
    "stop_signal": ["SIGUSR1", "quit", "9", "SIGRTMIN+3"],
    "user": ["1000:1000", "ann", "a" * 40],
    "hostname": ["a.b", "a..b", "Shop"],
    "network_mode pid": ["host", "none", "service:other"],
    "restart *.restart_policy.condition": ["always", "unless-stopped", "any", "no", "none", "on-failure:3"],
    "logging.driver": ["none", "syslog"],
    "ports.0": [
        "22",
        "2222:22",
        "0:22",
        "70000:22",
        "0",
        "[::1]:22:22",
        "53:53/udp",
        "21-22:21-22",
        "9/sctp",
    ],
    "ports.0.target ports.0.published expose.0": ["2222", "2222-2223", "70000"],
    "ports.0.host_ip": ["127.0.0.1", "192.0.2.1"],
    "ports.0.protocol": ["udp", "sctp"],
    "volumes.0": [
        "/a",
        "a",
        "other:/a:ro",
        "./a:/a/",
        "~/a:/a",
        "other:/",
        "/srv/media/:/a",
        "/run/a.sock:/a",
    ],
    "devices.0": ["/dev/a", "/dev/a:/dev/b", "/dev/a:rwm", "vendor.example/gpu=all"],
    "devices.0.source": ["/dev/b"],
    "*.target": ["/b", "b", "/b/", "/b/../c"],
    "tmpfs tmpfs.0": ["/a", "/a/", "/a:size=1.5g"],
    "labels.0": ["a=b", "caddy=Shop.net"],
    "/*.environment": ["GIVEN"],
    "environment.0": ["A=b", "A"],
    "/include.0 /include.0.path*": ["second.yaml", "absent"],
    "extends.file": ["included.yaml", "absent"],
    "/include.0.env_file* env_file env_file.0 *.path *.file": ["more.env", "absent"],
    "depends_on.0 links.0 extends": ["other", "absent", "web"],
}
"""Strings to try, by key path. The schema does not describe their syntax."""
CONTEXT = {
    "ports.0": {"target": 22},
    "volumes.0": {"type": "volume", "source": "cache", "target": "/a"},
    "devices.0": {"source": "/dev/a"},
    "configs.0": {"source": "other"},
    "secrets.0": {"source": "other"},
    "env_file.0": {"path": "quoted.env"},
    "healthcheck": {"test": "true"},
    "depends_on.other": {"condition": "service_started"},
    "ulimits.nofile": {"soft": 5, "hard": 5},
    "extends": {"service": "base"},
    "/include.0": {"path": "included.yaml"},
    "volumes.0+tmpfs": {"type": "tmpfs", "target": "/a"},
    "/configs.other+template_driver": {"file": "quoted.env"},
}
"""The keys that a map needs for its other keys to be meaningful.
`path+key` applies to one key only. Top-level paths start with `/`."""
NO_EFFECT = {
    "used by Compose's command line only": "build* develop* attach=* /version=* /name=*",
    "images are pinned by digest": "pull_policy=* pull_refresh_after=*",
    "containers share one network": "expose* networks.0=* networks.other=* networks.other.priority=* "
    "/networks.*.attachable=*",
    "descriptive only": "/*.name=* /*.labels* ports.0.name=* ports.0.app_protocol=*",
    "needs several replicas": "deploy.*_config.parallelism=* deploy.*_config.delay=* "
    "deploy.endpoint_mode=* ports.0.mode=*",
    "needs macOS or SELinux": "volumes.0.consistency=* volumes.0.bind.selinux=*",
    "a node does the same": "restart=always restart=unless-stopped *.condition=any *.order=stop-first "
    "*.condition=service_healthy",
    "the user is asked for the missing value": "/secrets.*.external=True /secrets.*.file=absent",
    "the default": "*=None *.required=True *.create_host_path=True *.enable_ipv4=True",
}
ON_BY_DEFAULT = ("depends_on.other.required", "create_host_path", "enable_ipv4")


def matches(text, patterns):
    return any(fnmatchcase(text, each) for each in patterns.split())


def forms(rule, path):
    """Yield a label, a value, and that value without its innermost setting, for each form of `rule`."""
    if "$ref" in rule:
        rule = schema()["definitions"][rule["$ref"].rpartition("/")[2]]
    for each in rule.get("oneOf", ()):
        yield from forms(each, path)
    types = re.findall("[a-z]+", str(rule.get("type", "")))
    if "array" in types:
        for label, value, without in forms(rule["items"], f"{path}.0"):
            yield label, [value], without and [without]
    if "object" in types:
        named = [each for pattern, each in rule.get("patternProperties", {}).items() if pattern != "^x-"]
        keys = rule.get("properties") or {
            {"ulimits": "nofile", "environment": "A"}.get(path, "other"): (*named, {"type": "string"})[0]
        }
        for key, inner in keys.items():
            context = CONTEXT.get(f"{path}+{key}", CONTEXT.get(path, {}))
            for label, value, without in forms(inner, f"{path}.{key}"):
                yield label, context | {key: value}, context | ({key: without} if without else {})
    strings = next((each for patterns, each in SAMPLES.items() if matches(path, patterns)), ["other"])
    scalars = {
        "string": rule.get("enum", strings),
        "integer": [7],
        "number": [7, 1.5],
        "null": [None],
        "boolean": [True, False],
    }
    for kind in types:
        if kind == "string" and "boolean" in types:
            yield from ((f"{path}=True", "yes", None), (f"{path}=False", "False", None))
        else:
            yield from ((f"{path}={each}", each, None) for each in scalars.get(kind, ()))


def import_with(folder, key, setting):
    """Draft a small project in which `key` has the value in the list `setting`, or is absent."""
    web = {"image": "a/b:1"}
    document = {
        "services": {
            "web": web,
            "other": {"image": "a/d:1", "restart": "always", "user": "7"},
            "base": {"image": "a/e:1", "profiles": ["off"]},
        },
        "configs": {"other": {"content": "a"}},
        "secrets": {"other": {"environment": "UNSET"}},
    }
    web |= {
        "/volumes": {"volumes": ["other:/a"]},
        "/configs": {"configs": ["other"]},
        "/secrets": {"secrets": ["other"]},
    }.get(key, {})
    for value in setting:
        (document if key.startswith("/") else web)[key.lstrip("/")] = value
    included = "services: {more: {image: 'a/f:${B:-1}', volumes: ['./quoted.env:/a.env']}}"
    return draft_compose(
        folder,
        json.dumps(document),
        included__yaml=included,
        second__yaml=included.replace("more", "second"),
        __env="GIVEN=tulip-seven\n",
        more__env="B=c\n",
        quoted__env="A='b'\n",
    )


def outcome(done):
    reported = {
        (each.about, each.message) for each in done.ledger.entries if each.outcome is not Disposition.TAKEN
    }
    return json.dumps([done.module, apply_answers(done)]), reported


def apply_answers(done):
    """Return the assignment with all suggested answers."""
    assignment = {"values": {}, "place": {}, "uses": [], "grants": []}
    if "web" in done.module["requires"]:
        assignment["values"]["web.name"] = "app.example.org"
    for key, values in done.assignment.items():
        assignment[key] |= values
    for answer in (answer for each in done.ledger.entries for answer in each.answers):
        if answer.action in ("use", "grant"):
            assignment[f"{answer.action}s"].append(answer.name)
        elif answer.action == "place":
            assignment["place"][answer.name] = answer.value or "/srv/a"
        elif answer.action == "set":
            assignment["values"][answer.name] = answer.value or "app.example.org"
    return {key: each for key, each in assignment.items() if each}


RULES = schema()["definitions"]["service"]["properties"] | {
    f"/{key}": rule for key, rule in schema()["properties"].items() if key != "services"
}
RESOLVED = set()
"""Most forms give the same module, which is resolved only once."""


@pytest.mark.parametrize("key", RULES)
@pytest.mark.system(
    except_for=["environment", "env_file", "secrets", "volumes", "ports", "privileged", "cap_add"]
)
def test_every_form_is_imported_or_reported(tmp_path, key):
    cases, baselines, faults = list(forms(RULES[key], key)), {}, []
    assert cases
    for label, value, without in cases:
        if repr(without) not in baselines:
            baselines[repr(without)] = outcome(import_with(tmp_path, key, [without] if without else []))
        done = import_with(tmp_path, key, [value])
        written, reported = outcome(done)
        is_ignored = value != without and (written, reported) == baselines[repr(without)]
        is_off = label.endswith("=False") and not label.removesuffix("=False").endswith(ON_BY_DEFAULT)
        if is_ignored and not is_off and not matches(label, " ".join(NO_EFFECT.values())):
            faults.append(f"{label} is silently dropped")
        if written not in RESOLVED:
            RESOLVED.add(written)
            faults += [f"{label} is refused: {each}" for each in refusals_for(done, **apply_answers(done))]
    assert not faults, "\n".join(faults)
