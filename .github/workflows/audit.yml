# Looks for known vulnerabilities in the pinned dependencies, and proposes new Python pins.
name: audit

on:
  schedule:
    - cron: "23 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  python:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        pins: [sidecar, operator, sbom, dev]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: pipx run pip-audit --disable-pip --requirement requirements/${{ matrix.pins }}.txt

  go:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        module: [go, go-worker, go-nats]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
        working-directory: sdk/${{ matrix.module }}

  npm:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: npm audit
        working-directory: sdk/typescript

  # A pull request that a workflow opens starts no other workflow, so this job tests the pins itself.
  new-pins:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14" # the oldest supported one, which the pins must allow
      - run: make setup
      - run: .venv/bin/python tools/lock_requirements.py --upgrade
      - run: make test
      - uses: actions/upload-artifact@v4
        with:
          name: requirements
          path: requirements/

  # Only this job may write, and it runs none of the new packages.
  propose-pins:
    needs: new-pins
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
      pull-requests: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v4
        with:
          name: requirements
          path: requirements/
      - name: Open or update the pull request
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          git diff --quiet && exit
          git switch --create new-pins
          git -c user.name='github-actions[bot]' -c user.email='github-actions[bot]@users.noreply.github.com' \
            commit --all --message 'Update the pinned Python packages'
          git push --force origin new-pins
          [ -n "$(gh pr list --head new-pins --json number --jq '.[]')" ] || gh pr create --head new-pins --fill
