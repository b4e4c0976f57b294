name: systems
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  readme:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # some tests run the releases
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: python -m pip install . tox
      - run: otpy demo
      - run: tox
      - run: tox -- --budget=inf tests/across/platforms/test_first_hour.py
        if: runner.os != 'Linux'
