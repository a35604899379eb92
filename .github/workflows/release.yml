# A tag such as v0.1.6 builds the files of that version, tests them, and attaches them to its release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The programs need the C library of this system or a newer one.
      image: rust:1.100-bookworm
      # The quick start runs in namespaces of its own.
      options: --privileged --init
    env:
      # The checkout belongs to another user than the container's.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check the tag, and take its notes from the changelog
        run: mkdir -p target && .ci/release-notes "$GITHUB_REF_NAME" >target/release-notes.md
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the tools
        run: |
          sdk-tests/need-packages.sh dpkg-dev iproute2 procps python3
          micromamba create --yes --channel conda-forge --prefix "$RUNNER_TEMP/grpcurl" grpcurl=1.9.3
          echo "$RUNNER_TEMP/grpcurl/bin" >>"$GITHUB_PATH"
      - run: .ci/release
      - run: tests/downloads.sh
      - uses: actions/upload-artifact@v4
        with:
          name: release
          if-no-files-found: error
          path: |
            target/release-files/
            target/release-notes.md

  # Only this job can write to the repository, and it runs nothing that the build has made.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - name: Attach the files to the release
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
            gh release upload "$GITHUB_REF_NAME" --clobber release-files/*
          else
            gh release create "$GITHUB_REF_NAME" --verify-tag --title "Tenure ${GITHUB_REF_NAME#v}" \
              --notes-file release-notes.md release-files/*
          fi
