module: gitmesh-vault
about: Generates shared secrets and seals them to the nodes that need them. Runs inside `gitmesh pull`.
seats: [mesh-vault]
requires:
  store: {host: directory, owner: '0:0', mode: '0700'}
provides:
  secret:
    provisioner: {adapter: vault, at: store}
