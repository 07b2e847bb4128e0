# `pre-commit install` runs the check at each commit. It runs the gitmesh of the machine it is on. To have pre-commit
# install the one that your nodes run, put its repository and commit here instead (docs/how-to/git-hosts.md of gitmesh).
repos:
  - repo: local
    hooks:
      - id: gitmesh-check
        name: gitmesh check
        entry: gitmesh check --staged
        language: system
        always_run: true
        pass_filenames: false
