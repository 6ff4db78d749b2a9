# A tag such as v1.2.3 publishes a release. A run by hand only builds its files.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        part: [archive, deb]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - name: The tag names the version
        if: github.event_name == 'push'
        run: |
          grep -qxF "appVersion: ${GITHUB_REF_NAME#v}" deploy/helm/millrace/Chart.yaml
      # The binary of the package and the image needs the libc with which it is built. That must not be newer than Debian 12's.
      - run: >-
          docker run --rm --volume "$PWD:/src" --workdir /src --env MILLRACE_COMMIT="$GITHUB_SHA"
          --env DEBEMAIL="$GITHUB_REPOSITORY_OWNER@users.noreply.github.com"
          rust:1.100-bookworm deploy/release dist ${{ matrix.part }}
      - run: sudo chown -R "$USER" dist target
      - if: matrix.part == 'deb'
        run: deploy/release --binary target/*/release/millrace dist image
      - name: The archive runs three brokers
        if: matrix.part == 'archive'
        run: MILLRACE_RELEASE=$PWD/dist tests/run packages archive
      - uses: actions/upload-artifact@v7
        with:
          name: files-${{ strategy.job-index }}
          path: dist/millrace*

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
      - uses: azure/setup-helm@v5
      - uses: actions/download-artifact@v8
        with:
          pattern: files-*
          path: dist
          merge-multiple: true
      - run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - run: deploy/release --repository "$IMAGE" dist chart
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: dist
      - name: Publish the image and the files
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "dist/millrace-$version-image-$architecture.tar.gz"
            docker tag "millrace:$version-$architecture" "$IMAGE:$version-$architecture"
            docker push "$IMAGE:$version-$architecture"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version"-{amd64,arm64}
          notes=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/reference/releases.md
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Millrace $version" --notes "[Release notes]($notes). The image is $IMAGE:$version."
