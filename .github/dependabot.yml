version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /ops/release, /ops/terraform, /ops/tools, /tests/*, /examples/orders/go]
    schedule:
      interval: weekly
    groups:
      go:
        update-types: [minor, patch]
        # These determine the on-disk formats. Update each separately, and run `make chaos`.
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
