name: milvus

# The tests with a real Milvus, on the newest official image of each release line.
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        line: ['2.4', '2.5', '2.6', '3']
        cluster: ['0', '1']
        suite: [tests, life]
        exclude:
          - { line: '2.4', cluster: '1' }
          - { line: '2.5', cluster: '1' }
    # The images are built on this release, so their programs find their system's libraries.
    runs-on: ubuntu-22.04
    timeout-minutes: 300
    env:
      EYRIE_MILVUS_HOME: /opt/milvus
      EYRIE_MILVUS_CLUSTER: ${{ matrix.cluster }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # some tests build the earlier release from the history
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: actions/setup-python@v5
        with:
          python-version: '3.11'
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Take Milvus out of its newest image
        env:
          GH_TOKEN: ${{ github.token }}
          LINE: ${{ matrix.line }}
        run: |
          tag=$(gh release list --repo milvus-io/milvus --exclude-pre-releases --limit 300 --json tagName --jq '.[].tagName' |
            grep -E "^v${LINE//./\\.}(\.[0-9]+)+$" | sort -V | tail -1)
          echo "Milvus $tag" >> "$GITHUB_STEP_SUMMARY"
          sudo docker cp "$(docker create "milvusdb/milvus:$tag"):/milvus" "$EYRIE_MILVUS_HOME"
          sudo apt-get update -q
          sudo apt-get install -y -q libaio1 libgomp1 libopenblas-dev
      # The script installs packages, and the tests create network namespaces.
      - name: Run the tests as root
        if: matrix.suite == 'tests'
        env:
          # A cluster has no embedded etcd.
          FILTER: ${{ matrix.cluster == '1' && 'not test(embedded_etcd)' || 'all()' }}
        run: |
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          sudo --preserve-env env "PATH=$PATH" ./scripts/test --profile milvus -E "$FILTER"
      - name: Restore many seconds of a busy Milvus
        if: ${{ !cancelled() && matrix.suite == 'tests' && matrix.line != '2.4' }}
        env:
          # Woodpecker came with 2.6, and a cluster cannot use rocksmq.
          TESTS: ${{ matrix.line == '2.5' && 'every_second_is_restored_on_rocksmq' || matrix.cluster == '1' && 'on_woodpecker_in_the_bucket' || 'busy_milvus' }}
        run: sudo --preserve-env env "PATH=$PATH" EYRIE_LONG=1 ./scripts/test "$TESTS" --run-ignored only
      - name: Record this release
        if: ${{ !cancelled() && matrix.suite == 'tests' && matrix.line == '2.6' && matrix.cluster == '0' }}
        run: sudo --preserve-env env "PATH=$PATH" ./scripts/test --long record_with_milvus_home
      - name: Live through thirty new seeds
        if: matrix.suite == 'life'
        run: |
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          sudo --preserve-env env "PATH=$PATH" EYRIE_SEED=$((GITHUB_RUN_NUMBER * 100)) EYRIE_SEEDS=30 ./scripts/test life::
