name: crashes

# Kill or fail a pull at every one of its operations. Ordinary test runs try only a sample.
on:
  schedule:
    - cron: '47 3 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  crashes:
    name: Crashes
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: '3.15'
      - name: Crash points
        run: ./dev test -q -n auto --dist=worksteal --basetemp=/dev/shm/crashes tests/crash tests/host/pull/test_crash_recovery.py
        env:
          GITMESH_CRASHES: '10000'
