# The checks that are too slow for each commit, or that can fail without one.
name: scheduled

on:
  schedule:
    - cron: "17 3 * * *"
    - cron: "47 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  PARTI_FULL_COUNTS: "1" # see tests/support/repetitions.py

jobs:
  compiled:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '17 3 * * *'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # released programs are built from the history
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: make test-compiled COMPILED_TESTS=unit
        env:
          PARTI_PROGRAMS_REQUIRED: "1"
          PARTI_RELEASED_REQUIRED: "1"

  daily:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '17 3 * * *'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        target: [process, explore]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make ${{ matrix.target }}

  weekly:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '47 4 * * 1'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        target: [mutants, long, fuzz, soak]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: make ${{ matrix.target }} FUZZ_SECONDS=1200
        env:
          PARTI_PROGRAMS_REQUIRED: "1"
          PARTI_RELEASED_REQUIRED: "1"

  weekly-as-root:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '47 4 * * 1'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target: [networks, scenarios]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - name: Run as root, which network namespaces and the testbed need
        run: |
          sudo git config --system --add safe.directory "$PWD"
          sudo --preserve-env=PARTI_FULL_COUNTS env "PATH=$PATH" PARTI_KUBE_REQUIRED=1 PARTI_RELEASED_REQUIRED=1 make ${{ matrix.target }}

  dependencies:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '47 4 * * 1'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make dependencies

  kind:
    if: github.event_name == 'workflow_dispatch' || github.event.schedule == '17 3 * * *'
    runs-on: ubuntu-24.04 # has Docker, kind, kubectl and Helm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make kind
      - name: Run again, on the same cluster
        run: make kind
      - run: make kind-down
      - name: Check that no cluster is left, and that the user's kubeconfig was never written
        run: test -z "$(kind get clusters)" && test ! -e ~/.kube/config
