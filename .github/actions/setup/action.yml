name: Set up
description: Installs Go and Node.js. The make targets install everything else.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        check-latest: true
        cache-dependency-path: "**/go.sum"
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    # In a container, the checkout belongs to another user. tests/gosdk clones it, and a clone checks the .git directory.
    - run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
      shell: bash
