name: toolchains
description: Python, Go, micromamba, and the distribution's packages that tests/programs.py lists.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache-dependency-path: tests/**/go.sum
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
