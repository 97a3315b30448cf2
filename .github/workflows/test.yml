# SPDX-License-Identifier: MIT
# Runs `make test` for each pull request and each commit on main.
name: test
on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          fetch-depth: 0 # `make check` compares with early commits
          persist-credentials: false
      # The tests create network namespaces and containers, which needs a privileged container.
      - name: Test
        run: |
          docker run --rm --privileged --volume "$PWD:/piko" --workdir /piko swift:6.3-bookworm sh -euc '
            apt-get -qq update
            apt-get -qq install -y --no-install-recommends ca-certificates git make python3
            git config --global --add safe.directory /piko
            make test'
