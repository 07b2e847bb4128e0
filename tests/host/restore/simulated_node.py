"""Run `gitmesh` on a simulated node: the directory `$CONTAINERS`, which holds only a declaration."""

import os
import pickle
import sys
from pathlib import Path

from gitmesh.app.remote import access
from gitmesh.cli.main import main

if __name__ == "__main__":
    root = Path(os.environ["CONTAINERS"])
    access.local_declaration = lambda _: pickle.loads((root / "declaration").read_bytes())
    main([sys.argv[1], f"--root={root}", *sys.argv[2:]])
