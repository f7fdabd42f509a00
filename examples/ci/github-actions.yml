# Copy this to .github/workflows/raftmon.yml and set RAFTMON to what "pip install" takes: git+ and the address that you
# cloned raftmon from, or the path of a wheel in your repository (./raftmon-X.Y.Z-py3-none-any.whl).
# It runs tests on a real cluster. Its artifact has the results, and the run of each failed test for raftmon explain.
name: raftmon

on: [push, pull_request]

env:
  RAFTMON: git+https://github.com/OWNER/raftmon # replace this
  TESTS: all # or any of: sanity multi-client restart partition; "" for your own tests alone
  SYSTEM: etcd # or the file of your own adapter
  SERVER: "" # what is tested: ./bin/my-server, or etcd@3.7 (default: the system's own)
  CONFIG: "" # your etcd's settings: its configuration file, kubeadm's manifest or a systemd unit
  MAX_OUTAGE: "" # such as 3s: a test fails if a connected majority serves no client for longer
  MINE: "" # your own pytest tests: a file or a folder
  PACKAGES: "" # what they import, as for pip install: "-r requirements.txt", or "-e . requests"
  VENV: .raftmon/venv
  RUNS: .raftmon/runs
  SHARED: .raftmon/shared
  RAFTMON_CACHE: .raftmon/cache

jobs:
  cluster:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7

      - uses: actions/cache@v5
        with:
          path: ${{ env.RAFTMON_CACHE }}
          key: raftmon-${{ runner.arch }}-${{ env.SYSTEM }}-${{ env.SERVER }}

      # If you test a server of your own, build it here, and set SERVER to where it is.

      - name: Allow user namespaces (Ubuntu's AppArmor forbids them since 23.10)
        run: |
          if [ -e /proc/sys/kernel/apparmor_restrict_unprivileged_userns ]; then
            sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
          fi

      - name: Install raftmon
        run: |
          sudo apt-get update -q || true  # one dead repository makes it fail
          # fuse3 is for faults of disks
          sudo apt-get install -q -y gcc iptables libc6-dev fuse3 libnetfilter-queue-dev python3-dev python3-venv
          python3 -m venv "$VENV"
          # raftmon brings the versions of its dependencies that it was tested with. Your PACKAGES may replace them.
          "$VENV/bin/python" -m pip install -q --no-deps "$RAFTMON"
          pins=$(echo "$VENV"/lib/python3*/site-packages/raftmon/setup/constraints.txt)
          "$VENV/bin/python" -m pip install -q -c "$pins" raftmon
          if [ -n "$PACKAGES" ]; then "$VENV/bin/python" -m pip install -q $PACKAGES; fi

      - name: Test the cluster
        if: env.TESTS != ''
        run: |
          mkdir -p "$RUNS"
          "$VENV/bin/raftmon" test $TESTS --system "$SYSTEM" ${SERVER:+--server "$SERVER"} \
            ${CONFIG:+--system-option "config=$CONFIG"} ${MAX_OUTAGE:+--max-outage "$MAX_OUTAGE"} \
            --store "$RUNS" --junit results.xml

      - name: Run your own tests
        if: env.MINE != '' && !cancelled()
        run: |
          "$VENV/bin/pytest" "$MINE" --system "$SYSTEM" ${SERVER:+--server "$SERVER"} \
            ${CONFIG:+"--raftmon-system-option=config=$CONFIG"} ${MAX_OUTAGE:+"--raftmon-max-outage=$MAX_OUTAGE"} \
            --store "$RUNS" --junit-xml results-mine.xml

      - name: Copy the runs without passwords and the data of your backup
        if: always()
        run: |
          for config in "$RUNS"/*/*/config.json; do
            [ -f "$config" ] || continue
            "$VENV/bin/raftmon" export "${config%/*}" --zip "$SHARED.zip"
            python3 -m zipfile -e "$SHARED.zip" "$SHARED"
            rm "$SHARED.zip"
          done

      # results-mine.xml is not uploaded: a failed assertion may quote a secret, and an artifact masks none.
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: raftmon
          include-hidden-files: true
          path: |
            results.xml
            ${{ env.SHARED }}
            !${{ env.SHARED }}/**/nodes/**
