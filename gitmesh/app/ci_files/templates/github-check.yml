# Make `check` a required status check for `main`, so that invalid changes cannot be merged. The job is read-only and
# uses no secrets, so it is safe for pull requests from forks, even if they edit this workflow.
name: check

on:
  pull_request:
  merge_group:
  push:
    branches: [main]

permissions: {}

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: check
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read # to read the commit that is checked
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # Fetch the base branch and the deploy branch, which records existing ports and data locations.
          fetch-depth: 0
          persist-credentials: false
      - name: Install gitmesh
        run: |
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet -r .github/requirements.txt
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Check the configuration
        env:
          # For a pull request, HEAD is the merge result and its first parent is main.
          BASE: ${{ github.event_name == 'pull_request' && 'HEAD^1' || '' }}
        run: |
          status=0
          sh .github/check.sh github markdown "$BASE" || status=$?
          [ ! -f comment.md ] || cat comment.md > "$GITHUB_STEP_SUMMARY"
          exit "$status"
      - name: Save the output for the comment
        if: always() && github.event_name == 'pull_request'
        continue-on-error: true # GitHub Enterprise Server rejects this action
        uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: comment
          path: comment.md
          if-no-files-found: ignore
          retention-days: 1
