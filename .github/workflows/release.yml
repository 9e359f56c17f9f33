# Publishes a tag. docs/internals/releasing.md says what the owner has to set up first.
# Started by hand, it builds and tests everything, and publishes nothing.
# Only the last two jobs can write anywhere, and they start when every build has passed.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make setup
      - run: .venv/bin/python -m tools.release "$PUSHED_TAG" "$GITHUB_REPOSITORY"
        env:
          PUSHED_TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
      - run: make test docs
      - run: .venv/bin/python -m tools.dist --only packages npm chart
      - uses: actions/upload-artifact@v4
        with:
          name: dist-packages
          path: dist
          overwrite: true
      - uses: actions/upload-pages-artifact@v4
        with:
          path: build/site
          retention-days: 30 # as long as a job can be repeated

  images:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make setup
      - run: .venv/bin/python -m tools.dist --only images
      - uses: actions/upload-artifact@v4
        with:
          name: dist-images-${{ matrix.runner }}
          path: |
            dist
            !dist/SHA256SUMS
          overwrite: true

  wheels:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist-packages
      - run: pipx run cibuildwheel==4.4.0 --output-dir wheelhouse parti-*.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: dist-wheels-${{ matrix.runner }}
          path: wheelhouse
          overwrite: true

  publish:
    needs: [images, wheels]
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    permissions:
      attestations: write
      contents: write # the Go modules' tags and the release page
      id-token: write # trusted publishing and provenance
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - run: go install github.com/google/go-containerregistry/cmd/crane@v0.21.6
      - run: make setup
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: |
            dist/*.whl
            dist/*.tar.gz
            dist/*.tgz
            dist/*.cdx.json
            dist/install.yaml
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          NPM_CONFIG_PROVENANCE: "true"
        run: |
          gh auth setup-git
          crane auth login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          .venv/bin/python -m tools.publish dist \
            --git github.com/parti-dev/parti \
            --registry ghcr.io/parti-dev \
            --index pypi.org/simple/ \
            --upload upload.pypi.org/legacy/ \
            --npm registry.npmjs.org
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/images.sha256

  site:
    needs: publish
    if: github.event_name == 'push' && !contains(github.ref_name, '.dev')
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@v4
