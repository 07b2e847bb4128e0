"""The option groups, common options and further examples of the help pages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple


class HelpLayout(NamedTuple):
    """What a large or everyday command adds to its help. Options are named in one string, with spaces.

    `common` are the options of `-h`, by default the command's own and `SHARED_COMMON`.
    """

    common: str | None = None
    groups: Mapping[str, str] = {}
    examples: Sequence[str] = ()


SHARED_GROUPS = {
    "Deployment options": "--sync --pr --dry-run --yes --wait",
    "Repository options": "--repo --credentials",
    "Output options": "--format --verbose",
}
SHARED_COMMON = ("--sync", "--dry-run", "--yes", "--format", "--verbose")

_IMAGE = {"Image options": "--with --map --port --health --user --volume --release-command --worker"}
_REQUIREMENTS = {
    "Requirement options": "--pin --place --use --without --auto-use",
    "Privilege options": "--hold --grant --shared",
}
_SERVICE = {"Setting options": "--set --secret --from-file", **_IMAGE, **_REQUIREMENTS}

LAYOUTS = {
    "start": HelpLayout(
        common="--name --email --behind-proxy --dns-provider --copy-keys --no-alerts --dry-run --undo --yes",
        groups={
            "Network options": "--public --address --behind-proxy --isolation",
            "DNS and certificate options": "--email --dns-check --dns-provider --dns-credentials",
            "Alert options": "--alert-webhook --no-alerts",
        },
    ),
    "add": HelpLayout(
        common="--node --set --secret --from-file --with --port --dry-run --yes",
        groups=_SERVICE,
        examples=(
            "gitmesh add                    # list the bundled applications",
            "gitmesh add miniflux           # deploy one, with its database",
            "gitmesh add ghcr.io/example/shop:1.4 --with postgres",
        ),
    ),
    "release": HelpLayout(
        common="--file --build-arg --with --port --set --from-file --repo --dry-run --yes",
        groups={
            "Build options": "--file --target --build-arg --build-secret --no-cache --engine --arch",
            **_SERVICE,
        },
        examples=("gitmesh release shop --repo ~/hellas    # in the application's directory",),
    ),
    "init": HelpLayout(
        common="--name --domain --forge --origin --approve --node --address --wireguard",
        groups={
            "Git host options": "--forge --controller --origin --mailbox",
            "Approval options": "--approve --operator --threshold",
            "Options for the first node": "--node --address --wireguard",
        },
    ),
    "status": HelpLayout(common="--watch --verbose --format", examples=("gitmesh status gitea",)),
    "logs": HelpLayout(
        common="--follow --since --tail --grep --container --requests --errors",
        groups={
            "Filter options": "--since --until --grep --tail",
            "Request options": "--requests --errors --status --probes",
        },
        examples=("gitmesh logs gitea", "gitmesh logs gitea --follow"),
    ),
    "assign": HelpLayout(
        common="--set --pin --use --environment --sync --dry-run --yes", groups=_REQUIREMENTS
    ),
    "set": HelpLayout(
        common="--secret --from-file --unset --sync --dry-run",
        groups={"Options for shared values": "--mesh --label --environment"},
        examples=(
            "gitmesh set notes                        # list the settings",
            "gitmesh set notes env.TZ=UTC --sync      # set a variable and deploy",
            "gitmesh set notes env.API_KEY --secret   # type a secret at a prompt",
            "gitmesh set notes --from-file .env       # set many of both",
        ),
    ),
    "deploy": HelpLayout(
        common="",  # any option selects the controller's use
        groups={
            "Options for the controller": "--root --origin --key --cache --credentials --restored --wait "
            "--if-changed --verbose --format"
        },
    ),
    "exec": HelpLayout(
        common="--db --new --job --forward --container --user",
        examples=(
            "gitmesh exec gitea         # open a shell",
            "gitmesh exec gitea --db    # open its database",
        ),
    ),
    "restore": HelpLayout(
        common="--at --only --extract --to --from --dry-run --yes",
        groups={
            "Options for another instance's data": "--from --with-key",
            "Extraction options": "--extract --to",
            "Dump options": "--trust-dump --database",
        },
    ),
    "recover": HelpLayout(
        common="--key --recovery-key --lost --storage-key --folder --yes",
        groups={
            "Storage options": "--storage-key --host-key --s3-region --s3-lookup",
            "Restore options": "--allow-fallback --latest-database --rewind-database",
        },
    ),
    "reveal": HelpLayout(
        common="--now --on --stdout --to --open --key",
        groups={"Options without access to the vault's node": "--to --done --open --key --save --mailbox"},
    ),
    "enrol": HelpLayout(
        common="--origin --mailbox --root-sha256 --mesh --token --token-file",
        groups={
            "Git access options": "--origin --mailbox --deploy-key --account",
            "Options for an enrolled node": "--renew --renamed --timer",
        },
    ),
}
"""By command. Most commands need no entry."""
