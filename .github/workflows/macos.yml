# Development on macOS: the build, the tests that need no Linux, and the first steps of the README.
# It publishes no file. docs/start/install.md says what has run on which system.
name: macOS

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked --bin millrace
      - name: Write and read with millrace dev, also while a broker is down
        timeout-minutes: 10
        run: |
          export PATH="$PWD/target/debug:$PATH"
          millrace dev --data "$RUNNER_TEMP/dev" >"$RUNNER_TEMP/dev.log" 2>&1 &
          dev=$!
          trap 'kill "$dev" 2>/dev/null || true; cat "$RUNNER_TEMP/dev.log"' EXIT
          until grep -qs 'Ready: bootstrap.servers' "$RUNNER_TEMP/dev.log"; do
            kill -0 "$dev"
            sleep 1
          done
          millrace topics create orders --partitions 3
          printf '%s\n' 1 2 3 | millrace produce orders
          millrace dev kill 2
          printf '%s\n' 4 5 6 | millrace produce orders
          millrace dev revive 2
          millrace consume orders --from-beginning --max-messages 6 | sort | diff - <(seq 6)
          kill "$dev"
          wait "$dev"
      # The tests that start nodes read /proc and use loopback addresses that macOS lacks.
      - name: Test the disk calls
        run: cargo test --locked --lib --package millrace-host disk
      - name: Test the storage and the crates without I/O
        run: >-
          cargo test --locked --lib --no-fail-fast --package millrace-storage
          --package millrace-model --package millrace-protocol --package millrace-metadata
          --package millrace-replication --package millrace-coordinator --package millrace-queue
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: macos-broker-logs
          path: ${{ runner.temp }}/dev/broker-*/output
