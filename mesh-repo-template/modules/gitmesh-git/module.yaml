module: gitmesh-git
about: Gives each enrolled node SSH access to the mesh's bare repository. Runs inside `gitmesh pull`.
seats: [mesh-git]
# Both paths must exist. Set them in the assignment: `place: {repo: /srv/git/hellas.git, ssh: /srv/git/.ssh}`.
requires:
  repo: {host: access, allow: write}
  # The directory that contains the git account's authorized_keys. gitmesh preserves lines that it did not write.
  ssh:  {host: access, allow: write}
provides:
  git-account:
    provisioner: {adapter: git, at: repo, keys: ssh}
