"""Compare modules with known image facts. Differences may be intentional, so they only warn."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.database_images import finds_data_by_hostname
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Container, Module
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.images import ImageFacts, facts_of, unmounted_paths


def image_warnings(module: Module) -> Iterator[Refusal]:
    """Yield warnings about data that could be lost and environment secrets that could be files."""
    for container in module.containers.values():
        facts = facts_of(repository(container.image))
        # The facts only apply to the image's default entrypoint.
        if facts is not None and not container.entrypoint:
            yield from _unmounted_data_warnings(module, container, facts)
            yield from _missing_hostname_warnings(module, container)
            yield from _secret_in_env_warnings(module, container, facts)


def _unmounted_data_warnings(module: Module, container: Container, facts: ImageFacts) -> Iterator[Refusal]:
    mounted = [path for part in container_parts(container) for path in part.of.mounts]
    for folder in unmounted_paths(facts.content_of(container.image), (*mounted, *module.exceptions)):
        yield module_refusal(
            module,
            Code.IMAGE_DIFFERS,
            f"`{container.name}` stores its data in {folder}, where nothing is mounted, so a restart loses "
            "the data",
            container.place("image"),
            f"require `data: {{host: directory}}` and set `mounts: {{{folder}: data}}`",
            f"or add an exception: `exceptions: {{'{folder}': REASON}}`",
        )


def _missing_hostname_warnings(module: Module, container: Container) -> Iterator[Refusal]:
    is_named = container.hostname or container.plain.get("network") == "host"
    if container.mounts and not is_named and finds_data_by_hostname(container.image, container.env):
        yield module_refusal(
            module,
            Code.IMAGE_DIFFERS,
            f"`{container.name}` locates its data by host name, so it would not start after a rename",
            container.place("image"),
            f"set `hostname: {container.name}` and never change it",
        )


def _secret_in_env_warnings(module: Module, container: Container, facts: ImageFacts) -> Iterator[Refusal]:
    for part in container_parts(container):
        for name in part.of.env_file:
            # A reason that mentions the variable shows that the choice is deliberate.
            if (variable := facts.file_for(name)) and f"`{name}`" not in part.of.env_file_reason:
                yield module_refusal(
                    module,
                    Code.IMAGE_DIFFERS,
                    f"`{container.name}` can read `{name}` from a file instead of the environment",
                    part.place("env-file", "env", name),
                    f"set `{variable}: {{file: …}}` in `env` instead",
                    f"or mention `{name}`, in backticks, in the `reason`",
                )
