name: long

# `./scripts/test --long` in parts, since a job may take only six hours.
on:
  schedule:
    - cron: "17 3 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: ['1', '2', '3', '4', '5', '6', '7', '8', judge, fuzz]
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # some tests build the earlier release from the history
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install the tools that the script expects
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install stable
          apt-get update -q
          apt-get install -y -q iproute2
      - name: Run this part
        env:
          PART: ${{ matrix.part }}
        run: |
          case $PART in
            judge) cargo xtask judge ;;
            fuzz) cargo xtask fuzz all --seconds 300 --seed "$GITHUB_RUN_NUMBER" ;;
            *) ./scripts/test --long --partition "hash:$PART/8" ;;
          esac
