name: prepare
description: >
  Prepares a hosted Ubuntu runner for the tests, and installs `as-root`, which runs a command as root with the job's
  environment. The sandbox's tests and most trials need root.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - shell: bash
      run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
    - name: Free disk space for the build
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
    - name: Allow user namespaces, and let the runs' users reach the programs
      shell: bash
      run: |
        sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
        chmod o+x "$HOME"
    - name: Install as-root
      shell: bash
      run: |
        sudo install -m 755 /dev/stdin /usr/local/bin/as-root <<'SCRIPT'
        #!/bin/sh
        exec sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"
        SCRIPT
