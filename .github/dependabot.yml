version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /ops/release, /ops/terraform, /ops/tools, /tests/*, /examples/orders/go]
    schedule:
      interval: weekly
    # A module that replaces the root module does not build until it has the root's updates, which are indirect dependencies there.
    # So indirect dependencies are allowed, and every update is in a group, which gets one pull request for all directories.
    allow:
      - dependency-type: all
    groups:
      # Pebble and Dragonboat determine the on-disk formats. Update each separately, and run `make chaos`.
      pebble:
        patterns: ["github.com/cockroachdb/pebble*"]
      dragonboat:
        patterns: ["github.com/lni/dragonboat*"]
      go-security:
        applies-to: security-updates
        patterns: ["*"]
      go:
        patterns: ["*"]
        exclude-patterns: ["github.com/cockroachdb/pebble*", "github.com/lni/dragonboat*"]
  - package-ecosystem: npm
    directories: [/sdk/ts, /sdk/ts/reference, /ops/tools, /tests/*]
    schedule:
      interval: weekly
    groups:
      npm:
        update-types: [minor, patch]
  - package-ecosystem: pip
    directory: /sdk/python
    schedule:
      interval: monthly
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
