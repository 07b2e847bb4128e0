"""Turn an unexpected error into a refusal, so that commands can still inspect and repair the mesh (G5)."""

from __future__ import annotations

from gitmesh import __version__
from gitmesh.core.model.refusal import At, Code, Fix, Refusal


def internal_error_refusal(error: Exception, file: str = "mesh.yaml") -> Refusal:
    """Return a refusal that names the error's type and source line. Its message could quote a secret."""
    place, frame = "", error.__traceback__
    while frame is not None:
        if (module := frame.tb_frame.f_globals.get("__name__", "")).startswith("gitmesh."):
            place = f" in {module}:{frame.tb_lineno}"
        frame = frame.tb_next
    message = f"gitmesh {__version__} failed unexpectedly ({type(error).__name__}{place})"
    fix = Fix("undo the change that caused this, and report it with this message as a bug in gitmesh")
    return Refusal(Code.INTERNAL_ERROR, file, message, At(file, shown=False), answers=(fix,))
