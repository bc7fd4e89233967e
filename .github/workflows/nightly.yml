# Runs the slow trials that CI leaves out, with new seeds every night. Each job's summary has the command that repeats it.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of an earlier run, to repeat it
        required: false

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"
  CAUSEWAY_ADVISORIES: required
  # The simulator uses 2,000 consecutive seeds, so the runs are 10,000 apart.
  SEED: ${{ inputs.seed || format('{0}0000', github.run_number) }}

jobs:
  # New advisories appear without any change in the repository.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/deny.sh

  # A hosted runner ends a job after 6 hours, so each trial has its own.
  trial:
    name: ${{ matrix.make }}
    strategy:
      fail-fast: false
      matrix:
        make:
          - sim-long
          - chaos
          - soak
          - soak-standby
          - mix MINUTES=20
          - marathon MARATHON_SITES=workers
          - marathon MARATHON_SITES=slurm
          # libFuzzer draws its own seed. A finding is repeated from its input file.
          - fuzz MINUTES=5
          - upgrade-test
          - test-busy
          - bench-timings
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          # `make upgrade-test` builds the last release from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: as-root make tools
      - name: Install Slurm
        if: contains(matrix.make, 'slurm')
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends munge slurm-wlm slurmrestd slurm-wlm-jwt-plugin
      - name: Run the trial
        # This leaves time to upload the logs of a trial that hangs.
        timeout-minutes: 320
        env:
          TRIAL: ${{ matrix.make }}
        run: |
          [[ $SEED =~ ^[0-9]+$ ]] || { echo "the seed must be a number"; exit 1; }
          read -ra command <<< "make $TRIAL SEED=$SEED MARATHON_SEEDS=$SEED"
          echo "To repeat, as root: \`${command[*]}\`" >> "$GITHUB_STEP_SUMMARY"
          as-root "${command[@]}"
      - name: Collect the logs
        if: failure()
        run: |
          target=$HOME/.cache/causeway/target
          sudo tar --create --gzip --ignore-failed-read --exclude=corpus --file logs.tar.gz \
            "$target/soak" "$target/fuzz" /tmp/marathon* portal/test-results
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}-${{ github.run_attempt }}
          path: logs.tar.gz
          retention-days: 14
