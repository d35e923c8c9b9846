name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-latest]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - name: The tag is that of the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # `dist` tries the program in an empty root, in a user namespace.
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update && sudo apt-get install --yes protobuf-compiler
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - if: runner.os == 'macOS'
        run: brew install protobuf
      - run: cargo xtask dist
      # zig links the module against an older glibc than that of the runner.
      - run: cargo xtask wheel ${{ runner.os == 'Linux' && '--zig --compatibility manylinux_2_28' || '' }}
      - name: The wheel works
        run: |
          python3 -m venv "$RUNNER_TEMP/venv" && . "$RUNNER_TEMP/venv/bin/activate"
          pip install target/dist/*.whl
          python -c 'import polylock; polylock.connect("memory:").lock("x").acquire().release()'
          polylock run --local x -- true
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
            target/dist/*.whl
          if-no-files-found: error
  release:
    needs: dist
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum -- *.tar.gz *.deb *.whl > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "CHANGELOG.md lists the changes." *.tar.gz *.deb *.whl SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
