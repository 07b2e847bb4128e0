"""Choose the imported module's name, which is also the default for its public host name."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.app.compose_import.arguments import ImportArguments
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.common.services import image_of, is_store
from gitmesh.composefile.read.load import Project
from gitmesh.core.adopt.project_names import without_generic_words
from gitmesh.core.model.image_versions import repository
from gitmesh.credentials.words import to_module_name
from gitmesh.repo.git.path_grammar import IMPORT_RECORD


def choose_module_name(checkout: Checkout, project: Project, arguments: ImportArguments) -> str:
    """Return `--name`, the name of the project's earlier import, or the project's name. Raises UsageError."""
    if arguments.name is not None:
        valid = to_module_name(arguments.name)
        if valid != arguments.name:
            raise UsageError(
                f"`{arguments.name}` is not a valid module name", replace(arguments, name=valid).command
            )
        return valid
    default = to_module_name(project.name)
    # A second module would start without the data, so COMPOSE_PROJECT_NAME does not rename the first.
    written = project.other_keys.get("name")
    for name in (default, to_module_name(written.text) if written else default):
        if f"modules/{name}/{IMPORT_RECORD}" in checkout.files:
            return name
    if not without_generic_words(default):
        raise UsageError(
            f"the project's name `{default}` is too generic for a service and its public host name\n"
            f"choose another name, or pass --name {default} to keep it",
            replace(arguments, name=_application_name(project) or "NAME").command,
        )
    return default


def _application_name(project: Project) -> str:
    """Return a name from the first image that is neither a store nor an official image, or ""."""
    paths = [repository(image_of(each)) for each in project.services.values() if not is_store(each)]
    parts = (part for path in paths if "/library/" not in path for part in reversed(path.split("/")[1:]))
    return next(filter(None, (without_generic_words(to_module_name(each)) for each in parts)), "")
