name: Make

on:
  workflow_call:
    inputs:
      target: {type: string, required: true}
      stages: {type: string, default: ""}
      minutes: {type: number, default: 90}

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-latest
    # .ci/run is written for root on Debian 12. The tests start containers and network namespaces of their own.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 8g
      volumes: [/var/tmp] # the private Docker engine cannot keep its layers on the container's own
    timeout-minutes: ${{ inputs.minutes }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the checks of compatibility build the last release
      - run: git config --system --add safe.directory '*'
      # The default socket leads to the runner's engine, which sees neither this container's files nor its ports.
      - run: umount /var/run/docker.sock && rm /var/run/docker.sock
      - run: apt-get update -qq && apt-get install -qq -y bzip2 zstd
      - uses: mamba-org/setup-micromamba@v2
      # The key changes with the dependencies and tools, so that the cache does not grow with each commit.
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/writ-tools
            dist/lint-cache
          key: ${{ inputs.stages || inputs.target }}-${{ hashFiles('**/go.sum', 'scripts/versions', 'scripts/python/requirements.txt', 'scripts/node/package-lock.json', 'test/combined/overlay/go-version') }}
      - run: .ci/run "$TARGET" STAGES="$SELECTED"
        env:
          TARGET: ${{ inputs.target }}
          SELECTED: ${{ inputs.stages }}
