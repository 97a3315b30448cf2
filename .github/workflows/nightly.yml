# SPDX-License-Identifier: MIT
# Runs the parts of `make test-all` that need no idle machine. A release calls it for `slow`.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
    inputs:
      parts:
        description: A JSON list with the parts of each job.
        type: string
        required: true

permissions:
  contents: read

env:
  PIKO_REQUIRE_ALL: "1"

jobs:
  test-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        # `program` builds what the other parts of its job start.
        parts: >-
          ${{ fromJSON(inputs.parts || '["program slow everywhere restarts budgets", "program long", "program endurance",
          "program builds", "program arm64 emulated", "program cgroups",
          "portable year simulation pages", "sanitizers", "player fuzz"]') }}
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          fetch-depth: 0 # tests build earlier releases
          persist-credentials: false
      # The profiles attach by path, also in a privileged container, and deny these programs the tests' files.
      - name: Unload the AppArmor profiles of chronyd and rsyslogd
        run: |
          for profile in /etc/apparmor.d/usr.sbin.chronyd /etc/apparmor.d/usr.sbin.rsyslogd; do
            [ ! -e "$profile" ] || sudo apparmor_parser --remove "$profile" || echo "::warning::$profile was not unloaded"
          done
      - name: Test
        env:
          PARTS: ${{ matrix.parts }}
        run: >-
          .devcontainer/run sh -ec 'trap "cp -r .build/test-all out" EXIT;
          scripts/install-deps build; make programs; make test-all PARTS="$0"' "$PARTS"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: out

  # As the manual says it, with the official base image. The tests build it with a stand-in.
  docker-build:
    if: ${{ !inputs.parts }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - name: Build and run the image
        run: |
          docker build -f docker/Dockerfile -t piko .
          docker run --rm piko --version
