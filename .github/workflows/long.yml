# Runs the parts of `tests/run --long` once a week, each on a machine of its own. Together they have every test of
# every subject. The part `upgrades` goes up from the released programs and back to them, and `soak` upgrades
# under load.
name: Long tests

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The parts kubernetes-* are left out: the tests' Kubernetes needs control groups of version 1, and the runner has
      # version 2. The chart's tests that need only Helm run in ci.yml.
      - id: list
        shell: bash
        run: |
          names=$(tests/run --parts | grep -v '^kubernetes-' | jq -Rnc '[inputs]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: parts
    runs-on: ubuntu-24.04
    # This is the most that GitHub allows.
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    env:
      PART: ${{ matrix.part }}
      # Nobody debugs this build.
      CARGO_PROFILE_DEV_DEBUG: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          # tests/released builds the released programs from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup update stable
      - run: cargo install --locked cargo-nextest
      # The tests make their hosts in user namespaces, which Ubuntu restricts.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The part `upgrades` has tests on Kubernetes too. The test in QEMU boots a kernel from Debian's archive, which
      # Ubuntu's apt does not offer.
      - run: sudo --preserve-env env "PATH=$PATH" tests/run --part "$PART" --without kubernetes --without qemu
