# Mesh-wide settings. Replace the id with your own 32 random hex digits. It must not change after genesis,
# because every signed document contains it.
mesh: hellas
id: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10

# Nodes read `origin` and write only to `mailbox`. A bare repository with gitmesh's hook can be both. On a forge,
# use a second, empty repository as the mailbox and disable Actions and other CI there: a node could push a workflow.
origin: ssh://git@git.example.org/hellas.git
mailbox: ssh://git@git.example.org/hellas.git
deploy: {branch: deploy}

# The gitmesh release that the nodes run. `gitmesh upgrade` raises it, which enables the new release's features.
gitmesh: '0.8.0'

domain: example.org
timezone: Europe/Berlin
