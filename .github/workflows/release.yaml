name: release

# Publishes the packages, the image and the chart of a tag.
# Only a linter checks this workflow; it has never run.
on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  names:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.names.outputs.version }}
      repository: ${{ steps.names.outputs.repository }}
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the sources
        id: names
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml
          grep -qxF "version: $version" deploy/helm/eyrie/Chart.yaml
          echo "version=$version" >> "$GITHUB_OUTPUT"
          echo "repository=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_OUTPUT"

  packages:
    needs: names
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The Debian of the image, so that the program finds its glibc there.
    container: rust:1-bookworm
    env:
      EYRIE_COMMIT: ${{ github.sha }}
      EYRIE_IMAGE: ${{ needs.names.outputs.repository }}:${{ needs.names.outputs.version }}
    steps:
      - uses: actions/checkout@v4
      - name: Build the packages
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install stable --profile minimal
          cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          path: target/dist/eyrie*
          if-no-files-found: error

  publish:
    needs: [names, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ needs.names.outputs.version }}
      REPOSITORY: ${{ needs.names.outputs.repository }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/dist
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: azure/setup-helm@v4
      - name: Log in to the registry
        run: |
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          echo "$GH_TOKEN" | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
      # The packages' own program stands for the Dockerfile's stage `build`.
      - name: Build, start and publish the image
        run: |
          for architecture in amd64 arm64; do
            name=eyrie-$VERSION-linux-$architecture image=$REPOSITORY:$VERSION-$architecture
            mkdir -p "target/$architecture/src/target/shipped"
            tar -xf "target/dist/$name.tar.gz" -C "target/$architecture/src/target/shipped" --strip-components 2 "$name/bin/eyrie"
            docker buildx build --file deploy/store/Dockerfile --platform "linux/$architecture" --load --tag "$image" \
              --build-context "build=target/$architecture" --build-arg "EYRIE_COMMIT=$GITHUB_SHA" .
            docker run --rm --platform "linux/$architecture" "$image" eyrie --version | grep -F "$VERSION"
            docker push "$image"
          done
          docker buildx imagetools create --tag "$REPOSITORY:$VERSION" "$REPOSITORY:$VERSION-amd64" "$REPOSITORY:$VERSION-arm64"
      - name: Publish the chart, with that image as its default
        run: |
          sed -i "s|^  repository: eyrie$|  repository: $REPOSITORY|; s|^  tag: latest$|  tag: $VERSION|" deploy/helm/eyrie/values.yaml
          helm package deploy/helm/eyrie --destination target/dist
          helm template "target/dist/eyrie-$VERSION.tgz" | grep -F "$REPOSITORY:$VERSION"
          helm push "target/dist/eyrie-$VERSION.tgz" "oci://$REPOSITORY/charts"
      - name: Publish the packages
        working-directory: target/dist
        run: |
          sha256sum eyrie* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Eyrie $VERSION" \
            --notes "Image: \`$REPOSITORY:$VERSION\`. Chart: \`oci://$REPOSITORY/charts/eyrie\`. CHANGELOG.md has the changes." ./*
