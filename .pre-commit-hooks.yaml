# For a mesh repo's .pre-commit-config.yaml (docs/how-to/git-hosts.md). The check always runs, since a commit that only removes
# files names none; it reads the index, so that what is not staged neither helps nor harms. No stages are named: those
# of pre-commit 3.2 and newer are no stages to Debian 12's.
- id: gitmesh-check
  name: gitmesh check
  description: A commit that does not resolve is refused, with everything that is wrong and what answers it.
  entry: gitmesh check --staged
  language: python
  always_run: true
  pass_filenames: false
- id: gitmesh-catalogue-lint
  name: gitmesh catalogue lint
  description: Definitions that break a rule, assigned or not, are refused.
  entry: gitmesh catalogue lint --staged
  language: python
  always_run: true
  pass_filenames: false
