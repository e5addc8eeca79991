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
        target: [ci-tests, ci-faults, ci-checks]
    uses: ./.github/workflows/make.yml
    with:
      target: ${{ matrix.target }}
