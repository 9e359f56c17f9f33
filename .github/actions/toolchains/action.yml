name: toolchains
description: Python, Go, Node.js, Java, Rust, micromamba, and the distribution's packages that tests/programs.py lists.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.14"
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache-dependency-path: tests/**/go.sum
    - uses: actions/setup-node@v5
      with:
        node-version: "26"
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - run: rustup update stable
      shell: bash
    - uses: mamba-org/setup-micromamba@v3
    - name: Install the programs that need root
      shell: bash
      run: |
        make setup
        sudo apt-get update
        .venv/bin/python -m tests.programs --missing-packages |
          xargs --no-run-if-empty sudo apt-get install --yes --no-install-recommends
    - name: Allow user namespaces, in which tests confine servers to loopback
      shell: bash
      run: sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
