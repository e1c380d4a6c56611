name: manual

# Checks the links of the manual, and builds its site.
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: manual-${{ github.ref }}
  cancel-in-progress: true

jobs:
  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install stable --profile minimal
      - run: cargo xtask manual
      - uses: actions/upload-artifact@v4
        with:
          name: manual
          path: target/manual
          include-hidden-files: true
          if-no-files-found: error
