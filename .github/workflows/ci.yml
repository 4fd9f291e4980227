# Calls the same make targets as `.ci/run`.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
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
