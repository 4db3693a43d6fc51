# Linters are enabled individually. tests/tidy separately checks imports between
# layers, pure packages and package comments. contextcheck is disabled because
# it requires a long-lived object to inherit the context of the call that
# creates it.
version: "2"

run:
  timeout: 20m

linters:
  default: none
  enable:
    # Bugs.
    - bodyclose
    - durationcheck
    - errcheck
    - errorlint
    - exhaustive
    - fatcontext
    - gosec
    - govet
    - ineffassign
    - makezero
    - nilerr
    - reassign
    - staticcheck
    - unparam
    - unused
    - wastedassign
    # Contexts and time.
    - containedctx
    - noctx
    # Project conventions.
    - depguard
    - errname
    - forbidigo
    - gochecknoglobals
    - gochecknoinits
    - intrange
    - misspell
    - modernize
    - nolintlint
    - promlinter
    - revive
    - sloglint
    - unconvert
    - usestdlibvars
    # Tests.
    - testifylint
    - thelper
    - usetesting

  settings:
    depguard:
      rules:
        everywhere:
          deny:
            - pkg: github.com/stretchr/testify/assert
              desc: use require, so that a test stops at its first failure
            - pkg: github.com/pkg/errors
              desc: use errors and fmt.Errorf with %w
            - pkg: math/rand$
              desc: use math/rand/v2
    errcheck:
      check-type-assertions: true
      exclude-functions:
        # A failed Close during cleanup cannot be handled. Where Close can lose
        # data, the code checks its error explicitly.
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Listener).Close
        - (net.Conn).Close
        - (io.ReadCloser).Close
        - (*github.com/flotillakv/flotilla/sdk/go.Client).Close
        - os.RemoveAll
        # Terminals and buffers.
        - (*bytes.Buffer).Write
        - (*bytes.Buffer).WriteString
        - (*bytes.Buffer).WriteByte
        - (*strings.Builder).WriteString
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    exhaustive:
      # A default case covers the remaining values.
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for a condition, or use testing/synctest
        - pattern: ^context\.(Background|TODO)$
          msg: use the caller's context; only main creates one
        - pattern: ^slog\.(Default|SetDefault|Debug|Info|Warn|Error|Log)(Context)?$
          msg: take a *slog.Logger
        - pattern: ^fmt\.Print(f|ln)?$
          msg: write to the io.Writer that you were given
        - pattern: ^panic$
          msg: return an error; only a broken invariant may halt the process
    gosec:
      excludes:
        # Integer conversions: sizes and counts are validated on input,
        # which the linter cannot see.
        - G115
        # A server has to open files that the operator specifies.
        - G304
    govet:
      enable-all: true
      disable:
        # Fields are ordered for readability, not padding.
        - fieldalignment
        # Shadowing err in an inner scope is common and clear.
        - shadow
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: context-as-argument
        - name: error-naming
        - name: error-strings
        - name: exported
        - name: indent-error-flow
        - name: package-comments
        - name: receiver-naming
        - name: superfluous-else
        - name: unexported-return
        - name: unused-receiver
          disabled: true # a method may exist only to satisfy an interface
        - name: var-naming
          arguments:
            - []
            - []
            - - skip-package-name-checks: true
    sloglint:
      no-mixed-args: true
      static-msg: true
      msg-style: lowercased
      no-global: all
    testifylint:
      enable-all: true
      disable:
        # A message for every assertion says less than the test's name.
        - require-error

  exclusions:
    generated: strict
    warn-unused: true
    rules:
      # That function is the test itself, as with synctest.Test.
      - linters: [thelper]
        source: '((inprocess|fakeclock)\.Test|forEachRelease|afterKill)\('
      # Tests may create contexts, use unusual values, write arbitrary files
      # and share tables.
      - path: _test\.go$|^tests/
        linters: [gochecknoglobals, gosec, noctx, unparam]
      # A test may wait for a deadline that it set itself, and examples print.
      - path: _test\.go$|^tests/
        linters: [forbidigo]
        text: (context\.|fmt\.Print|panic)
      # The README's examples omit some error checks.
      - path: ^sdk/go/scenarios_test\.go$
        linters: [errcheck]
      # The sample application prints, simulates slow work, and creates the root context.
      - path: ^examples/
        linters: [forbidigo]
      # Its deferred cleanups can fail, because locks and registrations then expire.
      - path: ^examples/
        linters: [errcheck]
        source: '^\s*defer '
      # age deprecates its X25519 keys in favor of post-quantum keys. Backups accept both, because operators already have the former.
      - linters: [staticcheck]
        text: 'SA1019: filippo\.io/age\.(ParseRecipients|GenerateX25519Identity) '
      # The files of a release are public.
      - path: ^ops/release/
        linters: [gosec]
        text: G30[16]
      # main creates the root context.
      - path: ^ops/cmd/
        linters: [forbidigo]
        text: context\.

formatters:
  enable:
    - gofumpt
    - gci
  settings:
    gofumpt:
      extra:
        group-params: true
    gci:
      sections:
        - standard
        - default
        - prefix(github.com/flotillakv/flotilla)
  exclusions:
    generated: strict
