name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    # .ci/run is written for root on Debian 12. The tests start containers and network namespaces of their own.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 8g
      volumes: [/var/tmp] # the private Docker engine cannot keep its layers on the container's own
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the checks of compatibility build the last release
      - run: git config --global --add safe.directory '*'
      # The default socket leads to the runner's engine, which sees neither this container's files nor its ports.
      - run: umount /var/run/docker.sock && rm /var/run/docker.sock
      - run: apt-get update -qq && apt-get install -qq -y bzip2
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
