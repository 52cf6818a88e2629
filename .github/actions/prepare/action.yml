name: Prepare the runner
description: Installs the toolchains that the tests cannot install themselves, and frees disk space.
runs:
  using: composite
  steps:
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: 17
    - uses: actions/setup-python@v5
      with:
        python-version: "3.11"
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        rustup toolchain install
        # Brokers reject sends on a disk that is nearly full.
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
