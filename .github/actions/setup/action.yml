name: Set up
description: Installs Go and Node.js, and prepares the container. The make targets install everything else.
inputs:
  cache:
    description: The name of the Go build cache. Each target needs its own, because only the first job that finishes can save a cache.
    required: true
  save-cache:
    description: Whether this job saves the cache, or only reads it.
    default: "true"
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      id: go
      with:
        go-version: "1.27"
        check-latest: true
        cache: false
    # Modules are not cached, because a copy for each target would use up the repository's cache space.
    - id: cache
      run: |
        echo "path=$(go env GOCACHE)" >>"$GITHUB_OUTPUT"
        echo "key=$KEY" >>"$GITHUB_OUTPUT"
      env:
        KEY: go-${{ inputs.cache }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('**/go.sum') }}
      shell: bash
    - if: inputs.save-cache == 'true'
      uses: actions/cache@v5
      with:
        path: ${{ steps.cache.outputs.path }}
        key: ${{ steps.cache.outputs.key }}
    - if: inputs.save-cache != 'true'
      uses: actions/cache/restore@v5
      with:
        path: ${{ steps.cache.outputs.path }}
        key: ${{ steps.cache.outputs.key }}
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    # In a container, the checkout belongs to another user. tests/gosdk clones it, and a clone checks the .git directory.
    - run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
      shell: bash
    # Docker mounts /dev/shm with noexec, so the tests could not keep their temporary files there.
    - run: mount -o remount,exec /dev/shm
      shell: bash
    # A container does not see the loop devices that the kernel creates after it has started.
    - run: for i in {0..63}; do [ -e "/dev/loop$i" ] || mknod "/dev/loop$i" b 7 "$i"; done
      shell: bash
