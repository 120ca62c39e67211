# Runs .ci/run for every change, and each part of .ci/full every night. The scripts install what they need.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  plan:
    runs-on: ubuntu-latest
    outputs:
      scripts: ${{ steps.nightly.outputs.scripts || '["run"]' }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: nightly
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        shell: bash
        # The part `cluster` needs cgroups v1, which these runners lack.
        run: .ci/full --list | grep -vx cluster | jq -nrR '"scripts=\(["full " + inputs])"' >>"$GITHUB_OUTPUT"

  test:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        script: ${{ fromJSON(needs.plan.outputs.scripts) }}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # The tests need Debian's packages, and privileges for network namespaces, loop devices and io_uring.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The test of an upgrade needs the released commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: rustup target add aarch64-unknown-linux-gnu
        if: matrix.script == 'full arm64'
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            target
          key: ${{ matrix.script }}-${{ hashFiles('**/Cargo.lock', 'Cargo.toml', '.ci/install', '.github/workflows/ci.yml') }}
      - run: .ci/${{ matrix.script }}
