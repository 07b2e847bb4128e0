"""`gitmesh catalogue lint --run-provisioner`: test a module's `exec` provisioner without a node."""
