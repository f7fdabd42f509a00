name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7

      - name: Allow user namespaces, and load the kernel modules that they cannot load
        run: |
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
          sudo modprobe -a veth iptable_mangle xt_NFQUEUE nfnetlink_queue

      # GitHub sets CI=true, so a skipped test of a cluster fails.
      - run: make test
