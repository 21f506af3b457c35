# All suites take turns, also the long and the manual ones.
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
