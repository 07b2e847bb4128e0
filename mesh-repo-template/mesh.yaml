# The mesh as a whole. Give it an id of your own, 32 random hex digits; it never changes after genesis,
# since every signed document names it.
mesh: hellas
id: 7f0c2b9e41d84a6fb3a1c05d9e2f6a10

# Nodes read `origin` and write only to `mailbox`. A bare repository with gitmesh's hook can be both. On a forge,
# use a second, empty repository as the mailbox and disable Actions and other CI there: a node could push a workflow.
origin: ssh://git@git.example.org/hellas.git
mailbox: ssh://git@git.example.org/hellas.git
deploy: {branch: deploy}

# The release of gitmesh that nodes run. What came with a newer one is used once that stands here.
gitmesh: '0.3.0'

domain: example.org
timezone: Europe/Berlin
