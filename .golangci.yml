# Each linter is here on purpose. What tests/tidy checks (imports between
# rooms, pure packages, package comments) is not repeated here. Left out after a
# try: contextcheck, which asks of the constructor of a long-lived thing that it
# takes the context of the call that happens to make it.
version: "2"

run:
  timeout: 20m

linters:
  default: none
  enable:
    # Mistakes.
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
    # The house.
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
              desc: use require, so that a test ends at its first failure
            - pkg: github.com/pkg/errors
              desc: use errors and fmt.Errorf with %w
            - pkg: math/rand$
              desc: use math/rand/v2
    errcheck:
      check-type-assertions: true
      exclude-functions:
        # Nothing can be done about a close after the work went wrong already;
        # where a close can lose data its error is looked at by hand.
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
      # A default case is an answer to "everything else".
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for the thing itself; use testing/synctest for time
        - pattern: ^context\.(Background|TODO)$
          msg: take the caller's context; only main makes one
        - pattern: ^slog\.(Default|SetDefault|Debug|Info|Warn|Error|Log)(Context)?$
          msg: take a *slog.Logger
        - pattern: ^fmt\.Print(f|ln)?$
          msg: write to the io.Writer that you were given
        - pattern: ^panic$
          msg: return an error; only a broken invariant may halt the process
    gosec:
      excludes:
        # Integer conversions: sizes and counts here are bounded where they
        # come in, and the linter cannot see it.
        - G115
        # Files named by the operator are what a server opens.
        - G304
    govet:
      enable-all: true
      disable:
        # The order of fields follows the reader, not the padding.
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
          disabled: true # a method's receiver may be there for its interface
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
        source: '(inprocess|fakeclock)\.Test\('
      # Tests build their own contexts and odd values, write files as they
      # like, and share tables.
      - path: _test\.go$|^tests/
        linters: [gochecknoglobals, gosec, noctx, unparam]
      # A test may wait for a deadline that it set itself, and examples print.
      - path: _test\.go$|^tests/
        linters: [forbidigo]
        text: (context\.|fmt\.Print|panic)
      # What the README shows stands there as people write it.
      - path: ^sdk/go/scenarios_test\.go$
        linters: [errcheck]
      # main makes the first context.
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
