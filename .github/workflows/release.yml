name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  advisories:
    name: Advisories of the bundled images
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install gitmesh
        run: python3 -m venv .venv && .venv/bin/pip install -q --constraint constraints.txt --editable .
      - name: Check that the advisories were read recently
        run: .venv/bin/python -m tools.check_advisories

  build:
    name: Build and test the wheel
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the tests run earlier releases
      - name: Install the programs that the tests and the demo start
        run: sudo apt-get update -qq && sudo apt-get install -y -qq caddy postgresql restic rsync shellcheck
      - name: Lint and test
        run: ./dev lint && ./dev test && ./dev test tests/test_packaging.py tests/years/test_released*.py
      - name: Build
        run: |
          .venv/bin/python -m hatchling build --target wheel --directory dist
          cd dist && sha256sum -- *.whl > SHA256SUMS
      - name: Install the wheel, compare its version with the tag and run the demo
        run: |
          python3 -m venv "$RUNNER_TEMP/wheel"
          "$RUNNER_TEMP/wheel/bin/pip" install --quiet --only-binary=:all: dist/*.whl
          cd "$RUNNER_TEMP"
          test "$(wheel/bin/gitmesh --version)" = "gitmesh ${GITHUB_REF_NAME#v}"
          wheel/bin/gitmesh demo
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # A separate job, so that no dependency runs with a token that can write.
  publish:
    name: Attach the wheel to a release
    needs: [advisories, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      actions: read # to download the wheel
      contents: write # to create the release
    steps:
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh run download "$GITHUB_RUN_ID" --name dist
          sha256sum --check SHA256SUMS
          changelog="$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md"
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See the [changelog]($changelog)." ./*.whl SHA256SUMS
