# Publishes what `cargo xtask release` writes, and the Android and Swift packages.
# The job `release` completes the server's release. npm and the phone packages follow it, and can fail alone.
# CONTRIBUTING.md lists the variable and the secrets.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
  GH_REPO: ${{ github.repository }}

defaults:
  run:
    shell: bash

jobs:
  # "Re-run failed jobs" repeats a refusal, but not a check that has passed.
  check:
    runs-on: ubuntu-24.04
    steps:
      - name: Refuse a version that is published already
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          published=$(gh release list --exclude-drafts --limit 1000 --json tagName --jq '.[].tagName')
          if grep -qxF "$GITHUB_REF_NAME" <<<"$published"; then
            echo "::error::$GITHUB_REF_NAME is published already: raise the version"
            exit 1
          fi
      - name: Check the registry's credentials
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          : "${REPOSITORY:?set the variable IMAGE_REPOSITORY}"
          skopeo login --username "$USERNAME" --password-stdin "${REPOSITORY%%/*}" <<<"$PASSWORD"

  build:
    needs: check
    strategy:
      matrix:
        # The binaries need the glibc of these systems, or a later one.
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: azure/setup-helm@v4
      - name: Build and test the release
        run: |
          rustup toolchain install
          rustup component add llvm-tools
          # npm compares this field with the repository of the trusted publisher.
          (cd web && npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git")
          cargo xtask release --pgo --repository "$REPOSITORY" --tag "${GITHUB_REF_NAME#v}"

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
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      # The runner has an NDK in ANDROID_NDK_HOME.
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

  # Only the jobs from here on can sign and publish, and they run no code of a dependency. Each can be repeated.
  release:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: a*64
          path: target
      - uses: sigstore/cosign-installer@v4.1.2

      - name: Join and sign the files
        working-directory: target
        run: |
          mv amd64 publish
          cd publish
          mv ../arm64/*-linux-aarch64.tar.gz ../arm64/*.spdx.json .
          for image in *-image.tar; do
            mv "../arm64/$image" "${image%.tar}-arm64.tar"
          done
          sha256sum chat* >SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS

      - name: Upload the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          options=(--draft --verify-tag --generate-notes)
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" "${options[@]}"
          gh release upload --clobber "$GITHUB_REF_NAME" target/publish/*

      - name: Push and sign the images as candidates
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
            buildah manifest push --all --digestfile "$RUNNER_TEMP/digest" "$name" "docker://$image:$version-candidate"
            digest=$(<"$RUNNER_TEMP/digest")
            cosign sign --yes --recursive "$image@$digest"
            for sbom in *.spdx.json; do
              cosign attest --yes --type spdxjson --predicate "$sbom" "$image@$digest"
            done
          done

      # Nothing has the version's name before this step, and each part appears after those that it needs.
      - name: Publish the images, the charts and the draft
        working-directory: target/publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          for name in chatd chat-operator; do
            image=docker://${REPOSITORY%/}/$name:$version
            skopeo copy --all --preserve-digests "$image-candidate" "$image"
          done
          for name in chat-operator chat-cluster; do
            helm push "$name-$version.tgz" "oci://${REPOSITORY%/}/charts"
            chart=${REPOSITORY%/}/charts/$name
            digest=$(skopeo inspect --raw "docker://$chart:$version" | sha256sum)
            cosign sign --yes "$chart@sha256:${digest%% *}"
          done
          gh release edit "$GITHUB_REF_NAME" --draft=false

  npm:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: amd64
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Publish the npm package
        run: |
          version=${GITHUB_REF_NAME#v} tag=latest
          [[ $version != *-* ]] || tag=next
          # npm refuses a version twice.
          if [[ -z $(npm view "chatd-client@$version" version 2>/dev/null) ]]; then
            npm publish "./chatd-client-$version.tgz" --tag "$tag"
          fi

  phones:
    needs: [release, android, apple]
    # The package of one platform is attached even if the other has failed.
    if: ${{ !cancelled() && needs.release.result == 'success' }}
    strategy:
      fail-fast: false
      matrix:
        platform: [android, apple]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: ${{ matrix.platform }}
      - uses: sigstore/cosign-installer@v4.1.2
      - name: Sign the package and attach it to the release
        env:
          GH_TOKEN: ${{ github.token }}
          SUMS: SHA256SUMS-${{ matrix.platform }}
        run: |
          sha256sum chatd-* >"$SUMS"
          cosign sign-blob --yes --bundle "$SUMS.sigstore.json" "$SUMS"
          gh release upload --clobber "$GITHUB_REF_NAME" chatd-* "$SUMS"*
