"""The commands that no operation runs, and why. A test fails for a command that is neither here nor there."""

READ_ONLY = frozenset(
    {
        *("status", "list", "history", "overview", "logs", "top", "show", "explain", "graph", "what-if"),
        *("doctor", "check", "plan", "audit", "schema", "completion", "help", "image outdated"),
        *("backup list", "vault keys", "vault status", "node list", "trust show", "catalogue lint"),
    }
)
"""These change nothing."""

WITH_DATA = frozenset(
    {"backup enable", "backup run", "restore", "recover", "purge", "node remove", "node revoke"}
)
"""The histories in `data` run these."""

_MACHINES = "It installs or removes gitmesh on a machine, and the simulated mesh keeps its three nodes."
_KEYS = "It changes who may sign or decrypt, which no container shows. `tests/trust` checks the rules."
_WRITES_MODULES = "It writes a module's files, which `edit-image` and `edit-provider` do by hand."

OMITTED = {
    "place": "It moves a directory within a node. `tests/years` checks that with data.",
    **dict.fromkeys(("node add", "node accept", "node replace", "node rename", "enrol", "leave"), _MACHINES),
    **dict.fromkeys(
        ("start", "init", "genesis", "demo"), "It creates a mesh, and each history begins with one."
    ),
    **dict.fromkeys(("trust approvers", "trust client", "trust deployer", "trust join", "trust key"), _KEYS),
    **dict.fromkeys(("trust leave", "trust recovery", "trust renew", "trust roots", "trust sign"), _KEYS),
    **dict.fromkeys(("trust vault", "vault recover", "reveal"), _KEYS),
    **dict.fromkeys(("import compose", "catalogue vendor", "catalogue update"), _WRITES_MODULES),
    "catalogue remove": "It deletes modules that no service uses.",
    **dict.fromkeys(("deploy", "pull", "boot"), "Timers run it, so it is a step of its own."),
    **dict.fromkeys(("forge setup", "forge token"), "The simulated mesh begins with its forge and token."),
    "forge comment": "It posts a plan from CI, and changes nothing in the mesh.",
    "approve": "The simulated controller approves by itself, as in a new mesh.",
    "node adopt": "It takes over containers that gitmesh has not started, and the nodes have none.",
    "release": "It builds an image with a container engine, and then sets it as `set-image` does.",
    "upgrade": "It replaces the code that the simulation runs. `tests/years` upgrades released meshes.",
    "exec": "It runs the user's program in a container, and claims nothing.",
}
