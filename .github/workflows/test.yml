# SPDX-License-Identifier: MIT
# Runs `make test` for each pull request and each commit on main.
name: test
on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

env:
  PIKO_REQUIRE_ALL: "1"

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
      - run: .devcontainer/run make test

  # The integration tests need Linux, so this job runs the unit tests and one tunnel. It publishes nothing.
  macos:
    runs-on: macos-26
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - name: Build
        run: make build
      - name: Tunnel
        run: |
          trap 'jobs -p | xargs kill' EXIT
          piko=.build/release/piko
          # `python3 -m http.server` waits 35 s for a reverse DNS lookup on these runners.
          python3 -c 'import http.server, socketserver
          socketserver.ThreadingTCPServer(("127.0.0.1", 3000), http.server.SimpleHTTPRequestHandler).serve_forever()' &
          "$piko" server --proxy.bind-addr 127.0.0.1:8000 --upstream.bind-addr 127.0.0.1:8001 \
            --admin.bind-addr 127.0.0.1:8002 --cluster.gossip.bind-addr 127.0.0.1:8003 &
          "$piko" agent http web 127.0.0.1:3000 &
          "$piko" agent tcp raw 127.0.0.1:3000 &
          "$piko" forward tcp 127.0.0.1:3001 raw &
          fetch() { curl --fail --silent --show-error --retry 10 --retry-delay 1 --retry-all-errors "$@"; }
          fetch --header 'x-piko-endpoint: web' http://127.0.0.1:8000/LICENSE | cmp - LICENSE
          fetch http://127.0.0.1:3001/LICENSE | cmp - LICENSE
          "$piko" agent status
          "$piko" forward status
      - name: Unit tests
        # Some tests connect from other loopback addresses, which macOS does not have by default.
        run: |
          for host in 2 5 6 7; do sudo ifconfig lo0 alias "127.0.0.$host"; done
          make unit
