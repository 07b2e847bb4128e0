# Run `pre-commit install` to check every commit with the locally installed gitmesh. To use the version that your nodes
# run, specify its repository and commit here instead (see `gitmesh help git-hosts`).
repos:
  - repo: local
    hooks:
      - id: gitmesh-check
        name: gitmesh check
        entry: gitmesh check --staged
        verbose: true  # pre-commit would hide the warnings
        language: system
        always_run: true
        pass_filenames: false
      - id: gitmesh-catalogue-lint
        name: gitmesh catalogue lint
        entry: gitmesh catalogue lint --staged
        language: system
        always_run: true
        pass_filenames: false
