name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The script installs Debian's packages as root, and the tests create network and mount namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the test of a rolling upgrade builds the earlier release from the history
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install the tools that the script expects
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install stable --component clippy,rustfmt
          apt-get update -q
          apt-get install -y -q python3-venv
      # One tier after the other, so that a test which needs more than its tier has fails.
      - run: ./scripts/demo --require-milvus
      - run: cargo test
      - run: ./scripts/test --peers
      - run: ./scripts/test --heavy
      - run: cargo xtask verify --no-tests --advisories
