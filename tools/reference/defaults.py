"""The reference of ports, paths, intervals and limits, from the constants and modules that define them."""

from collections.abc import Iterator

from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.catalogue.bundled import module_path, release_files
from gitmesh.core.contract.values import DEFAULT_SECRET_LENGTH
from gitmesh.core.model import health, heartbeat, identity, relay, wireguard
from gitmesh.core.model.mesh import Node
from gitmesh.core.model.refusal import At
from gitmesh.deploy import pending, run
from gitmesh.host.data.drivers import rsync
from gitmesh.host.node import home
from gitmesh.host.runtimes import units
from gitmesh.host.runtimes.podman import images
from gitmesh.repo.git import path_grammar
from gitmesh.repo.yaml.document import read
from gitmesh.trust import root
from tools.reference.markdown import table

_UNITS = {"year": 365 * 86400, "day": 86400, "hour": 3600, "minute": 60, "second": 1}
_PORT_DEFAULTS = {"number": "allocated", "protocol": "tcp", "reach": "mesh"}


def blocks() -> Iterator[str]:
    """Yield a table for each kind of default."""
    node = Node(name="", at=At(""), address="")
    yield "# Defaults and ports"
    yield "The defaults of individual keys are in the [configuration reference](configuration.md)."
    yield "For server sizes and request limits, see [requirements and limits](limits.md)."
    yield "## Ports"
    yield "For the rules that a node needs, see the [firewall guide](../how-to/firewall.md)."
    ports = [
        ("22/tcp", "SSH, for operators and for git if the node hosts the repository"),
        ("53/tcp+udp", "Podman's DNS server, on container networks only"),
        (f"{relay.RELAY_PORT}/tcp", "Visitors that Caddy's former node forwards to its private address"),
        (f"{rsync.PORTS[0]}-{rsync.PORTS[-1]}/tcp", "rsync on the private address, during data transfers"),
        (f"{rsync.PORTS[-1] + 1}-{rsync.GROUP_PORTS[-1]}/tcp", "rsync, if more services move together"),
        (f"{node.first}-{node.last}", "Allocated to services; change with `ports` in the node file"),
        (f"{wireguard.PORT}/udp", "WireGuard between nodes; change with `wireguard.endpoint`"),
    ]
    yield table(("Port", "Purpose"), ports)
    yield from _module_ports()
    yield "## Paths on a node"
    paths = [
        (f"`{node.root}`", "Service data; change with `root` in the node file"),
        (f"`/{home.ETC}`", "The node's keys and [local settings](node-settings.md)"),
        (f"`/{home.HOME}`", "gitmesh's state and git cache"),
        (f"`/{home.BACKUP_CACHE}`", "Dumps and test restores of [backups](../how-to/backup-restore.md)"),
        (f"`/{units.UNITS}`", "Generated systemd units"),
        (f"`/{units.QUADLETS}`", "Generated Quadlet files, if the node uses Quadlet"),
    ]
    yield table(("Path", "Contents"), paths)
    yield "## Intervals and expiry"
    intervals = {
        "Default time for a container to become healthy": health.DEFAULT_HEALTH_TIMEOUT,
        "Time between node reports if nothing changes": heartbeat.HEARTBEAT_SECONDS,
        "Time without a report before `node-silent`": heartbeat.SILENT_AFTER_SECONDS,
        "Retention of unused images": images.IMAGE_RETENTION_SECONDS,
        "Validity of a deployment": run.DEPLOY_LIFE,
        "Age at which the controller renews a deployment": run.RENEW_AFTER,
        "Validity of an approval": pending.APPROVAL_LIFE,
        "Warning period before an operator approval expires": pending.WARN_BEFORE,
        "Validity of a trust root": root.LIFETIME,
    }
    yield table(("Interval", "Length"), ((name, _duration(each)) for name, each in intervals.items()))
    yield "## Sizes"
    sizes = [
        ("Maximum size of a YAML file", f"{path_grammar.DOCUMENT_LIMIT >> 10} KiB"),
        ("Maximum size of another file in a module", f"{path_grammar.SOURCE_LIMIT >> 10} KiB"),
        ("Maximum length of an identity", f"{identity.MAX_IDENTITY_LENGTH} characters"),
        ("Default length of a generated secret", f"{DEFAULT_SECRET_LENGTH} characters"),
        (
            "Unused images that a node keeps",
            f"{images.MAX_UNUSED_IMAGES} for each service, and for all previews together",
        ),
        ("Size of the WireGuard network", f"/{wireguard.PREFIX}"),
    ]
    yield table(("Item", "Size"), sizes)


def _module_ports() -> Iterator[str]:
    """Yield a table of the bundled ports that differ from the defaults, and the names of the rest."""
    rows, ordinary = [], []
    for path in map(module_path, shipped_modules()):
        module, _ = read(path, release_files()[path])
        for name, port in module.get("requires", {}).items():
            if port.get("host") != "port":
                continue
            label = f"`{module['module']}:{name}`"
            settings = tuple(str(port.get(key, default)) for key, default in _PORT_DEFAULTS.items())
            if settings == tuple(_PORT_DEFAULTS.values()):
                ordinary.append(label)
            else:
                rows.append((label, *settings))
    yield "These ports of bundled modules are public, or have a fixed number:"
    yield table(("Module and port", "Node port", "Protocol", "Reach"), rows)
    yield (
        "Their other ports use TCP, get an allocated number and are published only on the private network "
        f"(`reach: mesh`): {', '.join(ordinary)}."
    )


def _duration(seconds: int) -> str:
    """Format a duration in the largest unit that divides it."""
    count, unit = next((seconds // size, unit) for unit, size in _UNITS.items() if seconds % size == 0)
    return f"{count} {unit}{'' if count == 1 else 's'}"
