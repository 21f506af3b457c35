# All suites take turns, also the long and the manual ones. Beside them, the simulation plays fresh seeds.
name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

# Each run continues the record of the one before.
concurrency: nightly

jobs:
  due:
    uses: ./.github/workflows/tests.yml
    with:
      due-minutes: 240

  explore:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Play fresh seeds
        run: cargo run --profile sim -p sim -- explore --minutes 120
      - name: Keep the failures' actions, traces and pages
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: explored
          path: target/explored
