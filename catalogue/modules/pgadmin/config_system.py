"""Load the settings from module.yaml. pgAdmin treats every public name in this file as a setting."""

import json as _json
import pathlib as _pathlib
import ssl as _ssl

globals().update(_json.loads(_pathlib.Path("/etc/pgadmin/settings.json").read_text()))

# pgAdmin's mail library uses smtplib's default context, which would accept any certificate.
_ssl._create_stdlib_context = _ssl.create_default_context
