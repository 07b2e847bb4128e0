"""Compare a forge's settings with those that a mesh needs.

Planning only reads, and each change is independent of earlier runs. A dry run, a drift report and resuming
after an interruption therefore all use the same plan.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial

from gitmesh.forge.base import DeployKey, Forge, ForgeChange, ForgePlan

KEY_PREFIX = "gitmesh "
"""Starts the title of each deploy key that gitmesh manages."""


def plan_repositories(origin: Forge, mailbox: Forge) -> ForgePlan:
    """Plan the creation of both repositories."""
    if origin.url.startswith("http://"):
        yield origin.lacks("tls", "the URL uses http, so tokens are sent unencrypted")
    for forge in (origin, mailbox):
        yield from plan_creation(forge)


def plan_creation(forge: Forge) -> ForgePlan:
    repository = forge.repository()
    forge.awaits_creation = repository is None
    if repository is None:
        yield ForgeChange(forge.full_name, "repository", "create the repository", partial(_create, forge))
    elif not repository.private:
        yield forge.lacks("private", "the repository is not private, so others can read the mesh's layout")


def plan_access(origin: Forge, mailbox: Forge) -> ForgePlan:
    """Plan CI and the mailbox's readers. Apply this before any key lets a node push a workflow."""
    yield from mailbox.plan_ci(enabled=False)
    yield from origin.plan_ci(enabled=True)
    yield from mailbox.plan_readers(origin)
    yield mailbox.lacks(
        "ref-access",
        "keys cannot be limited to refs, so a node can delay other nodes' reports, but not forge them",
    )


def plan_protection(
    origin: Forge, check: str, deploy_branch: str, keys_only: bool = True, pusher: str | None = None
) -> ForgePlan:
    """Plan the rules of both branches, after their first push. Unset `keys_only` if CI deploys."""
    yield from origin.plan_main_protection(check, pusher)
    if pusher:
        yield origin.lacks(
            "outdated-merge", "previews keep changing main, so outdated pull requests can merge"
        )
    yield from origin.plan_deploy_protection(deploy_branch, keys_only)


def plan_keys(
    forge: Forge, wanted: Collection[DeployKey], remove: Collection[str] | None = ()
) -> Iterator[ForgeChange]:
    """Plan to register the `wanted` keys, and to delete the managed keys whose titles are in `remove`.

    Titles are given without KEY_PREFIX. If `remove` is None, all other managed keys are deleted.
    """
    missing = {_key_material(each): each for each in wanted}
    replaced = {each.title for each in wanted}
    for key_id, key in forge.deploy_keys().items():
        title = key.title.removeprefix(KEY_PREFIX)
        is_managed = title != key.title
        match = missing.get(_key_material(key))
        if match and (KEY_PREFIX + match.title, match.writable) == (key.title, key.writable):
            del missing[_key_material(key)]
        elif match or (is_managed and (remove is None or title in remove or title in replaced)):
            delete = partial(forge.remove_deploy_key, key_id)
            yield ForgeChange(forge.full_name, "key", f"remove {_describe_key(key)}", delete)
    for material, each in missing.items():
        key = DeployKey(KEY_PREFIX + each.title, material, each.writable)
        yield ForgeChange(
            forge.full_name, "key", f"add {_describe_key(key)}", partial(forge.add_deploy_key, key)
        )


def _create(forge: Forge) -> None:
    forge.create()
    forge.awaits_creation = False


def _key_material(key: DeployKey) -> str:
    """Return the key without its comment, which forges drop or rewrite."""
    return " ".join(key.key.split()[:2])


def _describe_key(key: DeployKey) -> str:
    return f"the {'read-write' if key.writable else 'read-only'} key {key.title!r}"
