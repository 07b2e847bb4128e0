"""Encode a declaration as one file, which needs no parts or network to be read."""

from gitmesh.core.model.codec import encode_document
from gitmesh.core.model.declaration import Declaration
from gitmesh.trust import canonical


def declaration_blob(declaration: Declaration) -> bytes:
    return canonical.encode(encode_document(declaration))
