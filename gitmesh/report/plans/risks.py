"""State a plan's risks in sentences, each only once."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.public_changes import PublicChange, PublicKind
from gitmesh.core.plan.risks import UNJUDGED, Category, PlanRisk, RiskKind
from gitmesh.report.plans.values import ValueFilter
from gitmesh.text.wording import join_with_and

Quote = Callable[[str], str]
"""Formats text from the repository, which must stay inert in the output."""

_SENTENCES = {
    RiskKind.PURGED: "{} will be deleted permanently ({})",
    RiskKind.VOLUME_DELETED: "the volume {} will be deleted with its contents",
    RiskKind.RESTORED: "the data of {} will be replaced from a backup ({})",
    RiskKind.STARTS_EMPTY: "{} will start empty ({})",
    RiskKind.COPIED: "{} will receive a copy of other data ({})",
    RiskKind.KEY_WITHHELD: "the key {} will not be shared with the copy ({})",
    RiskKind.KEY_REPLACED: "the key {} will be replaced, although existing data may need it",
    RiskKind.DOWNGRADE: "{} will run an earlier version, which may be unable to read its data ({})",
    RiskKind.MAJOR_VERSION: "{} will run another major version ({})",
    RiskKind.DATA_UPGRADED: "the data of {} will be upgraded ({})",
    RiskKind.DATA_MOVED: "the data of {} will move, with downtime ({})",
    RiskKind.SERVER_CHANGED: "{} will use the databases on another server ({}), and copy no data",
    RiskKind.RUNS_TWICE: "every copy of {} will run {}, which only the lead runs now",
    RiskKind.DATA_REUSED: "the existing data {} will be used again ({})",
    RiskKind.TRANSFER_CANCELLED: "the data transfer of {} will be cancelled ({})",
    RiskKind.FINAL_POINT_BLOCKED: "the final restore point of {} needs {}; remove that once the point exists",
    RiskKind.BACKUPS_OFF: "{} will no longer be backed up",
    RiskKind.CONTINUOUS_OFF: "the databases on {} can lose every write since their last restore point",
    RiskKind.BACKUPS_REDUCED: "{} will keep fewer restore points, and delete the others",
    RiskKind.BACKUPS_MOVED: "{} will send its backups to {}, without the existing restore points",
    RiskKind.DATA_SAFEGUARD: "{} will change {}",
    RiskKind.TRUST_CHANGED: "the {} will have new settings for {}, which decide what nodes accept",
    RiskKind.ROOT_SIGNERS: "the {} will let these keys replace every other key of the mesh: {}",
    RiskKind.APPROVERS: "the {} will let these keys approve any deployment: {}",
    RiskKind.RECOVERY_KEYS: "the {} will let each of these keys decrypt all secrets in the vault: {}",
    RiskKind.NODE_KEYS: "all secrets of {} will be sealed to new keys, whose holder can read them",
    RiskKind.NODE_JOINS: "a machine will join as {}, and receive the secrets of that node's services",
    RiskKind.CI_CHANGED: "the changes to {} affect what CI runs or who must review, so read them in the diff",
    RiskKind.FILE_UNREAD: "gitmesh does not read {}, so review those changes in the diff",
    RiskKind.KEY_UNJUDGED: "{} will change {}, which gitmesh cannot judge, so review it in the diff",
    RiskKind.EXCEPTION_ADDED: (
        "{} will add {} to its exceptions, so checks will accept it and later plans will show any value "
        "of that name"
    ),
    RiskKind.REVEALED: "the secret {} will be revealed to {}",
    RiskKind.SECRET_READ: "{} will read the supplied secret {}",
    RiskKind.CREDENTIAL_SHARED: "{} will read {}, which its provider shares with all consumers",
    RiskKind.READERS_ADDED: "{} will change {}",
    RiskKind.LOGINS_SENT: "the logins and data for {} will be sent to {}",
    RiskKind.TLS_WEAKENED: "{} and its consumers will connect {}",
    RiskKind.AUTHORITY_TRUSTED: "{} and its consumers will accept server certificates from {}",
    RiskKind.REPLICA_ADDED: "{} will also run on {}, with the same secrets and privileges",
    RiskKind.KEY_SHARED: "the key {} will be shared ({})",
    RiskKind.SEAT_MOVED: "the seat {} will change its holder ({})",
    RiskKind.SOURCE_CHANGED: "nodes will replace {} with {}",
    RiskKind.TAG_MOVED: "the catalogue {} will have other content, although its tag is still {}",
    RiskKind.CONTRACT_HANDED_OVER: "the contract {} will belong to the catalogue {}, which can change it",
    RiskKind.CONTRACT_FROM_CATALOGUE: "a catalogue will change the contract {} for services outside it: {}",
    RiskKind.UNREVIEWED_PUSHES: "the account {} will push previews to main without a review",
    RiskKind.PRIVILEGED: "{} will run privileged, with full control of the node",
    RiskKind.HOST_JOB: "{} will run {} as root on the node, outside any container",
    RiskKind.DUMP_TRUSTED: "the dump of {} will be loaded as the superuser, with full control of {}",
    RiskKind.OTHER_DATA: "{} will have access to the data of {}",
    RiskKind.HOST_WRITE: "{} will have write access to {} on the node",
    RiskKind.HOST_READ: "{} will have read access to {} on the node",
    RiskKind.HOST_NAMESPACE: "{} will share the node's {}",
    RiskKind.DEVICE: "{} will use the device {}",
    RiskKind.CAPABILITIES: "{} will have the capability {}",
    RiskKind.DEFAULT_CAPABILITIES: "{} will no longer drop the default capabilities of {}",
    RiskKind.ROOT_USER: "{} will run {} as root or as the image's default user",
    RiskKind.GRANTED: "{} will be granted {}",
    RiskKind.IMAGE_SOURCE: "{} will run an image from another repository, {}",
    RiskKind.PUBLIC_PORT: "{} will open port {} to the internet",
    RiskKind.PATH_TAKEN: "{} will lose the visitors of {}",
    RiskKind.SIGN_IN_OFF: "{} will serve {} without sign-in",
    RiskKind.ACCESS_WIDENED: "{} will also admit {}",
    RiskKind.ENVIRONMENT_CHANGED: "{} will take its data and secrets to another environment ({})",
    RiskKind.ENVIRONMENT_CROSSED: "{} will become available to {}",
    RiskKind.CONNECTS: "{} will be allowed to connect to {}",
    RiskKind.OVERVIEW_TEXT: "the overview of {} will show settings, commands and files to all its readers",
    RiskKind.ISOLATION_OFF: "{} will no longer block undeclared connections",
    RiskKind.SECURITY_SAFEGUARD: "{} will change {}",
    RiskKind.NODE_REVOKED: "{} will lose access to the mesh: services there keep running, but get no updates",
    RiskKind.NODE_PAUSED: "{} will apply no changes until {}",
    RiskKind.NODE_ADDRESS: "{} will be unreachable unless the machine has the address {}",
    RiskKind.REMOVED: "{} will be removed; its directories and databases are kept until purged",
    RiskKind.REPLICA_REMOVED: "{} will lose its copy on {}",
    RiskKind.SINGLE_QUEUE: "{} will have a single point of failure: all copies need the queue at {}",
    RiskKind.STOPPED: "{} will be stopped until resumed",
    RiskKind.URL_GONE: "{} will no longer serve {}",
    RiskKind.ADDRESS_GONE: "{} will leave its address",
    RiskKind.CALLS_ROUTED: "{} will be called through its route, whose certificate {} must trust",
    RiskKind.PROVIDER_INTERRUPTED: "{} will be interrupted, which affects {}",
    RiskKind.ADMINISTRATOR_CHANGED: "{} will sign in as another administrator ({}); from PostgreSQL 16, "
    "logins cannot change until you run the GRANT that `gitmesh status` then prints",
    RiskKind.PROVISIONING_CHANGED: (
        "{} may lose access, because the provider will manage it differently ({}); to be safe, add a second "
        "provider and move the consumers to it"
    ),
    RiskKind.FIELD_CHANGED: (
        "{} will get another value for {}; make sure that the server accepts it, or keep the old value "
        "(a renamed field can stay as `derived`)"
    ),
    RiskKind.SECRET_STUCK: (
        "{} may not match the new schema and cannot be rotated, which would block the service's updates; "
        "keep the old schema"
    ),
    RiskKind.ONLY_LOGIN_OUTDATED: (
        "{} may not match the new schema, which blocks the service's updates; after the deploy, run {}, "
        "which interrupts new connections unless you first deploy `rotation: two`"
    ),
    RiskKind.SECRET_OUTDATED: (
        "{} may not match the new schema, which blocks the service's updates; after the deploy, run {}"
    ),
    RiskKind.ANSWER_OUTDATED: (
        "{} may get no updates until the provider returns a valid answer ({}); change the provisioner too"
    ),
    RiskKind.LOGIN_RENAMED: (
        "{} may switch logins with the new rotation mode; let rotations finish first and, if the contract "
        "has `check: none`, pull on the node of {} before the others"
    ),
    RiskKind.ISOLATION_ON: "{} will block undeclared connections; `gitmesh status` lists those seen so far",
    RiskKind.ROTATION_ABANDONED: "the rotation of {} will be abandoned, which can restart its readers",
    RiskKind.ROTATION_FORCED: "the old value of {} will stop working, even for readers that lack the new one",
    RiskKind.MAX_AGE: "{} will rotate and restart its readers once older than {}, possibly at once",
    RiskKind.AVAILABILITY_SAFEGUARD: "{} will change {}",
}
_OTHERS = {
    RiskKind.SECRET_READ: ", which is already read by {}",
    RiskKind.LOGINS_SENT: " by {}",
    RiskKind.PATH_TAKEN: " to {}",
    RiskKind.ADDRESS_GONE: ", which may be in the settings of {}; `connects` updates only the firewall",
}
_PUBLIC_CHANGES = {
    PublicKind.DNS: "change the DNS records of {subject} from {old} to {new}",
    PublicKind.PORT: "clients of {subject} must connect to {new} instead of {old}",
    PublicKind.LOCAL_PROXY: "{subject} needs a local proxy: set one up on {new}, then move DNS from {old}",
    PublicKind.PROXY: "the proxy in front of {subject} must reach it on {new} instead of {old}",
}
_ADDED_EDGES = {
    PublicKind.DNS: (
        "once `gitmesh status` reports no problem, add {new} to the DNS records or load balancer of {subject}"
    ),
    PublicKind.LOCAL_PROXY: "{subject} needs a local proxy on {new} too: set one up, then add it to DNS",
    PublicKind.PROXY: "the proxy in front of {subject} must also reach it on {new}",
}
_REMOVED_EDGES = {
    PublicKind.DNS: "first remove {old} from the DNS records or load balancer of {subject}",
    PublicKind.LOCAL_PROXY: "{subject} will stop serving the proxy on {old}: first remove it from DNS",
    PublicKind.PROXY: "the proxy in front of {subject} must stop using {old}",
}


class ShownRisk(Struct, frozen=True):
    """A risk as JSON and the API list it, with its credentials masked."""

    category: str
    kind: str
    subject: str
    detail: str
    message: str


def describe_risk(risk: PlanRisk, values: ValueFilter) -> str:
    return _sentence(risk.kind, risk.subject, values.detail(risk), risk.others, risk.reason)


def _sentence(kind: RiskKind, subjects: str, detail: str, others: Collection[str], reason: str) -> str:
    ending = _OTHERS[kind].format(join_with_and(others)) if others else ""
    return _SENTENCES[kind].format(subjects, detail) + ending + (reason and f", so {reason}")


def list_risks(plan: MeshPlan) -> list[ShownRisk]:
    """Return everything that `risk_sentences` states, which includes the changes of public addresses."""
    values, risks = ValueFilter.of(plan), []
    for risk in plan.risks:
        detail, message = values.detail(risk), describe_risk(risk, values)
        risks.append(ShownRisk(risk.kind.category.value, risk.kind.value, risk.subject, detail, message))
    for change in plan.public:
        (message,) = describe_public_changes([change])
        risks.append(ShownRisk(Category.AVAILABILITY.value, "public-address", change.subject, "", message))
    return risks


def blocking_risks(plan: MeshPlan, categories: Collection[Category]) -> list[ShownRisk]:
    """Return the risks that are in one of `categories`, or that may be."""
    if not categories:
        return []
    return [each for each in list_risks(plan) if each.category in categories or each.kind in UNJUDGED]


def describe_public_changes(changes: Iterable[PublicChange], quote: Quote = str) -> list[str]:
    """Return a sentence for each change. An edge that is added or removed has one for all its sites."""
    subjects: dict[PublicChange, list[str]] = {}
    for each in changes:
        key = each if each.old and each.new else replace(each, subject="")
        subjects.setdefault(key, []).append(quote(each.subject))
    lines = []
    for change, names in subjects.items():
        sentences = _ADDED_EDGES if not change.old else _PUBLIC_CHANGES if change.new else _REMOVED_EDGES
        old, new = (_describe_address(change, each, quote) for each in (change.old, change.new))
        lines.append(
            sentences[change.kind].format(subject=join_with_and(names, len(names)), old=old, new=new)
        )
    return lines


def _describe_address(change: PublicChange, address: str, quote: Quote) -> str:
    """Return the address, or what to look up if it is not one that an A record can hold."""
    if node := dict(change.needs_public).get(address):
        return f"the public address of {quote(node)} (unknown: set `public` in {quote(f'nodes/{node}.yaml')})"
    is_name = change.kind is PublicKind.DNS and ":" not in address and not address.replace(".", "").isdigit()
    return f"the address of {quote(address)}" if is_name else quote(address)


def risk_sentences(
    plan: MeshPlan,
    values: ValueFilter,
    most: int | None,
    quote: Quote = str,
    complete: Collection[Category] = (),
) -> Iterator[tuple[Category, str]]:
    """Yield the risks. Except in the `complete` categories, `most` limits the examples of each kind."""
    for kind, risks in groupby(plan.risks, key=lambda each: each.kind):
        limit = None if kind.category in complete else most
        subjects: dict[tuple[str, tuple[str, ...], str], list[str]] = {}
        for each in risks:
            subjects.setdefault((values.detail(each), each.others, each.reason), []).append(each.subject)
        examples = list(subjects)[:limit]
        for detail, others, reason in examples:
            names = subjects.pop((detail, others, reason))
            listed = join_with_and(map(quote, names), limit or len(names))
            yield kind.category, _sentence(kind, listed, quote(detail), [*map(quote, others)], reason)
        if rest := sum(map(len, subjects.values())):
            yield kind.category, f"{rest} more of this kind, which `gitmesh plan --verbose` lists"
    public = describe_public_changes(plan.public, quote)
    for sentence in public[:most]:
        yield Category.AVAILABILITY, sentence
    if rest_count := len(public) - len(public[:most]):
        yield Category.AVAILABILITY, f"{rest_count} more public addresses change"
