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
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Install gitmesh
        env:
          SOURCE: ${{ vars.GITMESH_SOURCE }}
        run: |
          python3 -m venv "$RUNNER_TEMP/gitmesh"
          "$RUNNER_TEMP/gitmesh/bin/pip" --disable-pip-version-check install --quiet "gitmesh @ $SOURCE"
          echo "$RUNNER_TEMP/gitmesh/bin" >> "$GITHUB_PATH"
      - name: Does it resolve?
        run: |
          gitmesh check --revision HEAD --format github && exit
          refused=$?
          gitmesh check --revision HEAD --format markdown > comment.md || cat comment.md >> "$GITHUB_STEP_SUMMARY"
          exit "$refused"
      - name: What will it do?
        if: github.event_name == 'pull_request'
        run: |
          gitmesh plan HEAD^1 HEAD --format markdown > plan.md ||
            gitmesh plan --head HEAD --format markdown > plan.md ||
            exit 0
          mv plan.md comment.md
          cat comment.md >> "$GITHUB_STEP_SUMMARY"
      - name: Keep it for the comment
        if: always() && github.event_name == 'pull_request'
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: comment
          path: comment.md
          if-no-files-found: ignore
          retention-days: 1
