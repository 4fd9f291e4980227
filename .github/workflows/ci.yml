# The two levels of `.ci/run`. For a commit with the trailer `Tests: all`, the suites of `make test-all` run side by
# side, and on each supported Python.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  # On main, the short run of a later commit must not cancel a full run.
  group: ${{ github.workflow }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  level:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      tests: ${{ steps.read.outputs.tests }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The merge commit that GitHub makes for a pull request has no trailer.
          ref: ${{ github.event.pull_request.head.sha }}
      - id: read
        run: echo "tests=$(.ci/level)" >> "$GITHUB_OUTPUT"

  short:
    needs: level
    if: needs.level.outputs.tests == 'short'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The history says which test files have changed since the last full run.
          fetch-depth: 0
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  linux:
    needs: level
    if: needs.level.outputs.tests == 'all'
    name: make ${{ matrix.targets }} (Python ${{ matrix.python }})
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13"]
        targets: [test, test-slow, test-system]
        include:
          - { python: "3.11", targets: check docs }
          - { python: "3.11", targets: test-adapters }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - name: Allow the user namespaces that isolate handlers
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: make ${{ matrix.targets }}

  # These targets take Chromium and Prometheus from Debian, and make network namespaces as root.
  debian:
    needs: level
    if: needs.level.outputs.tests == 'all'
    name: make ${{ matrix.targets }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        targets: [test-page, test-platform]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - if: matrix.targets == 'test-platform'
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends default-jdk-headless iproute2 maven
      - if: matrix.targets == 'test-platform'
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - if: matrix.targets == 'test-platform'
        uses: actions/setup-node@v5
        with:
          node-version: 22
      - if: matrix.targets == 'test-platform'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make ${{ matrix.targets }}

  # Many tests are about Linux's namespaces, so these are chosen.
  macos:
    needs: level
    if: needs.level.outputs.tests == 'all'
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: make test TEST_FLAGS="-k 'without_linux or test_policies or test_schemas or test_testing_kit'"
      - run: make test-slow TEST_FLAGS="-k 'without_linux or test_policies or test_schemas'"
      - run: make test-system TEST_FLAGS="-k 'without_linux or test_tutorial'"
