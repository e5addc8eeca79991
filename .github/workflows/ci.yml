name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        stages: [ci-tests, ci-faults, ci-checks]
    uses: ./.github/workflows/make.yml
    with:
      target: ci
      stages: ${{ matrix.stages }}

  # Nobody has run this job yet, so its failure blocks nothing. It has the commands with which a developer begins.
  laptop:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    continue-on-error: true
    timeout-minutes: 60
    env:
      CGO_ENABLED: "0"
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with: {go-version-file: go.mod}
      - uses: actions/setup-python@v5
        with: {python-version: "3.15"}
      - uses: actions/setup-node@v4
        with: {node-version: "26"}
      - run: go install ./cmd/writ
      - run: writ new --lang python ../shop-python
      - run: python -m unittest
        working-directory: ../shop-python
      - run: writ new --lang typescript ../shop-typescript
      - run: npm install-test --no-package-lock
        working-directory: ../shop-typescript
      - run: make test
        if: runner.os == 'macOS'
      - run: go test -short ./actors/entitytest ./examples/sagas/order ./base/... ./persistence ./persistence/replica/internal/raftlog
        if: runner.os == 'Windows'
