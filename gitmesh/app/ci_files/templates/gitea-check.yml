# `gitmesh forge setup` makes `check / check (pull_request)` a required status check for `main`.
# Never store the controller key in this repository's secrets: pull requests from its branches can read them all.
name: check

on:
  pull_request:
  push:
    branches: [main]

jobs:
  check:
    name: check
    runs-on: __RUNNER__
    timeout-minutes: 10
    env:
      SERVER: ${{ github.server_url }} # may end with a slash
      REPOSITORY: ${{ github.repository }}
      BASE: ${{ github.base_ref }}
    steps:
      - name: Check out the merge result
        env:
          JOB_TOKEN: ${{ github.token }}
        # The forge provides the pull request's head, not its merge. The deploy branch records ports and data locations.
        run: |
          git init --quiet --object-format=sha1 .
          git remote add origin "${SERVER%/}/$REPOSITORY.git"
          git -c credential.helper= -c credential.helper='!f() { echo username=job; echo "password=$JOB_TOKEN"; }; f' \
            fetch --quiet origin '+refs/heads/*:refs/remotes/origin/*' "$GITHUB_REF"
          git checkout --quiet --detach "$GITHUB_SHA"
          if [ -n "$BASE" ]; then
            git checkout --quiet --detach "refs/remotes/origin/$BASE"
            git -c user.name=CI -c user.email=ci@gitmesh.invalid merge --no-ff --no-edit "$GITHUB_SHA"
          fi
      - name: Install gitmesh
        run: |
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet -r .__KIND__/requirements.txt
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Check and comment
        env:
          GITMESH_FORGE_TOKEN: ${{ github.token }}
          NUMBER: ${{ github.event.pull_request.number }}
        # The token expires with the job. For a fork it may be read-only, so a missing comment does not fail the check.
        run: |
          status=0
          sh .__KIND__/check.sh text markdown "${BASE:+refs/remotes/origin/$BASE}" || status=$?
          if [ -n "$NUMBER" ]; then
            gitmesh forge comment "${SERVER%/}/$REPOSITORY" "$NUMBER" comment.md \
              --forge __KIND__ --commit "$GITHUB_SHA" || true
          fi
          exit "$status"
