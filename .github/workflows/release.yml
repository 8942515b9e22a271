# Publishes what `cargo xtask release` writes, and the Android and Swift packages.
# CONTRIBUTING.md lists the variable and the secrets.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}

defaults:
  run:
    shell: bash

jobs:
  # "Re-run failed jobs" repeats a refusal, but not a check that has passed.
  check:
    runs-on: ubuntu-24.04
    steps:
      - name: Refuse a version that is published already
        run: |
          if [[ -n $(npm view "chatd-client@${GITHUB_REF_NAME#v}" version 2>/dev/null) ]]; then
            echo "::error::$GITHUB_REF_NAME is published already: raise the version"
            exit 1
          fi

  build:
    needs: check
    strategy:
      matrix:
        # The binaries need the glibc of these systems, or a later one.
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - uses: azure/setup-helm@v4
      - name: Build the release
        run: |
          rustup toolchain install
          rustup component add llvm-tools
          cargo xtask release --pgo --repository "${REPOSITORY:?set the variable IMAGE_REPOSITORY}" --tag "${GITHUB_REF_NAME#v}"

      - uses: anchore/sbom-action/download-syft@v0
      # The images have no package database, so the SBOM lists what they are built from.
      - name: Write the SBOM
        env:
          ARCH: ${{ matrix.arch }}
          # The web chat bundles some of these.
          SYFT_JAVASCRIPT_INCLUDE_DEV_DEPENDENCIES: "true"
        run: |
          version=${GITHUB_REF_NAME#v} inputs=$RUNNER_TEMP/sbom
          mkdir -p "$inputs/var/lib/dpkg"
          cp --parents --dereference Cargo.lock web/package-lock.json /etc/os-release "$inputs"
          dpkg-query --status "libc6:$ARCH" "libgcc-s1:$ARCH" ca-certificates >"$inputs/var/lib/dpkg/status"
          syft scan "dir:$inputs" --source-name "chatd-$ARCH" --source-version "$version" \
            --output "spdx-json=target/publish/chatd-$version-$ARCH.spdx.json"

      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.arch }}
          path: target/publish
          overwrite: true

  android:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The runner has JDK 17, Maven and an NDK in ANDROID_NDK_HOME.
      - name: Build the AAR
        run: |
          rustup toolchain install
          client/kotlin/android.sh
      - uses: actions/upload-artifact@v6
        with:
          name: android
          path: target/publish/chatd-android-*
          if-no-files-found: error
          overwrite: true

  apple:
    needs: check
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build the Swift package
        run: |
          rustup toolchain install
          client/swift/apple.sh
      - uses: actions/upload-artifact@v6
        with:
          name: apple
          path: target/publish/chatd-swift-*.zip
          if-no-files-found: error
          overwrite: true

  # Only this job can sign and publish, and it runs no code of a dependency.
  release:
    needs: [build, android, apple]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: target
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - uses: sigstore/cosign-installer@v4.1.2

      - name: Join and sign the files
        working-directory: target
        run: |
          mv amd64 publish
          cd publish
          mv ../arm64/*-linux-aarch64.tar.gz ../arm64/*.spdx.json .
          mv ../android/chatd-android-* ../apple/chatd-swift-*.zip .
          for image in *-image.tar; do
            mv "../arm64/$image" "${image%.tar}-arm64.tar"
          done
          sha256sum chat* >SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS

      - name: Push and sign the images and the charts
        working-directory: target/publish
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v} host=${REPOSITORY%%/*}
          # buildah and skopeo also read the file that this writes.
          cosign login --username "$USERNAME" --password-stdin "$host" <<<"$PASSWORD"
          helm registry login --username "$USERNAME" --password-stdin "$host" <<<"$PASSWORD"
          for name in chatd chat-operator; do
            image=${REPOSITORY%/}/$name
            buildah manifest create "$name"
            for archive in "$name-$version"-image*.tar; do
              buildah manifest add "$name" "oci-archive:$archive"
            done
            buildah manifest push --all --digestfile "$RUNNER_TEMP/digest" "$name" "docker://$image:$version"
            digest=$(<"$RUNNER_TEMP/digest")
            cosign sign --yes --recursive "$image@$digest"
            for sbom in *.spdx.json; do
              cosign attest --yes --type spdxjson --predicate "$sbom" "$image@$digest"
            done
          done
          for name in chat-operator chat-cluster; do
            helm push "$name-$version.tgz" "oci://${REPOSITORY%/}/charts"
            chart=${REPOSITORY%/}/charts/$name
            digest=$(skopeo inspect --raw "docker://$chart:$version" | sha256sum)
            cosign sign --yes "$chart@sha256:${digest%% *}"
          done

      - name: Publish the npm package
        working-directory: target/publish
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          version=${GITHUB_REF_NAME#v} registry=$(npm config get registry) tag=latest
          [[ $version != *-* ]] || tag=next
          # npm refuses a version twice, and a failed run must be repeatable.
          if [[ -z $(npm view "chatd-client@$version" version 2>/dev/null) ]]; then
            npm config set -- "${registry#https:}:_authToken" "$NPM_TOKEN"
            npm publish "./chatd-client-$version.tgz" --tag "$tag"
          fi

      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          options=(--verify-tag --generate-notes)
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" "${options[@]}"
          gh release upload --clobber "$GITHUB_REF_NAME" target/publish/*
