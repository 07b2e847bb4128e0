name: ci

on:
  push:
    branches: [main]
  pull_request:

# No step needs a secret, so pull requests from forks are checked too. all-tests.yml runs the slower tiers.
permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  python:
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ['3.11', '3.12', '3.13', '3.14', '3.15']
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: ${{ matrix.python }}
      - name: Install the tests' servers and ShellCheck
        run: sudo apt-get update -qq && sudo apt-get install -y -qq postgresql caddy shellcheck
      - name: Lint and test
        run: ./dev lint && ./dev test

  macos:
    name: macOS workstation
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: '3.15'
      - name: Run a workstation's commands
        run: ./dev test tests/cli/test_macos.py

  debian:
    name: Debian ${{ matrix.debian }}, git and Python only
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        debian: ['12', '13']
    container: debian:${{ matrix.debian }}
    steps:
      - name: Install what the README asks for
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git python3
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Lint and test
        run: ./dev lint && ./dev test
      - name: Demo
        run: ./dev demo

  integration:
    name: Integration tests that boot nothing
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the compatibility tests run earlier releases
      - name: Install micromamba
        run: '"$CONDA/bin/conda" create -qy -p "$RUNNER_TEMP/micromamba" --override-channels -c conda-forge micromamba'
      # The tests need Debian's packages, and privileges for podman, mounts and network namespaces.
      # With GITMESH_REQUIRE_REAL, a test fails instead of skipping if its software is missing.
      - name: Test
        run: |
          docker run --rm --init --privileged --env GITMESH_REQUIRE_REAL=1 \
            --volume "$PWD:/checkout:ro" --volume /tmp --volume /var/lib/containers \
            --volume "$RUNNER_TEMP/micromamba/bin/micromamba:/usr/local/bin/micromamba:ro" \
            debian:12 sh -ec '
              apt-get update -qq
              apt-get install -y -qq --no-install-recommends ca-certificates git python3
              cp -r /checkout /srv/gitmesh
              /srv/gitmesh/dev test --integration --labs=0'

  data:
    name: Automatic moves and restores
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # In a container the tests run as root, which they need to preserve file owners.
    container:
      image: debian:12
      options: --init
    steps:
      - name: Install git and Python
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git python3
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Move and restore
        env:
          GITMESH_REQUIRE_REAL: '1' # fail instead of skipping if a program is missing
        run: ./dev test tests/years/test_automatic_moves.py tests/cli/commands/test_restore_point.py
