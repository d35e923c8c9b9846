name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 50
    steps:
      - uses: actions/checkout@v4
      # kube-apiserver and MinIO come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
