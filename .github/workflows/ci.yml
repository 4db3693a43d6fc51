name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  make:
    name: ${{ matrix.target }}
    runs-on: ubuntu-latest
    # The targets install Debian packages, which requires root. The init process reaps the nodes that tests kill.
    # Tests mount disks and limit the memory of nodes, which requires privileges and the runner's own cgroup hierarchy.
    container:
      image: buildpack-deps:bookworm
      options: --init --privileged --cgroupns host --shm-size 8g
    env:
      FLOTILLA_PRIVILEGED: "1" # a test that cannot mount a disk fails, instead of checking less
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target:
          - lint
          - lint-workflows
          - test
          - test-system
          - test-manual
          - test-integration
          - test-race
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the checks build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.target }}
      - run: make ${{ matrix.target }}
