package pushflags

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// Secret holds the flags that provide a signing secret.
type Secret struct {
	env *term.Env
	cmd *cobra.Command

	file, variable string
}

// BindSecret adds the flags for the signing secret.
func BindSecret(env *term.Env, cmd *cobra.Command) *Secret {
	s, f := &Secret{env: env, cmd: cmd}, cmd.Flags()
	f.StringVar(&s.file, "signing-secret-file", "", `file with the signing secret to use instead of a random secret, or "-" for stdin`)
	f.StringVar(&s.variable, "signing-secret-env", "", "environment `variable` that contains the signing secret")
	config.OnCommandLine(f, "signing-secret-file", "signing-secret-env")
	cmd.MarkFlagsMutuallyExclusive("signing-secret-file", "signing-secret-env")
	return s
}

// Read returns the signing secret, or "" if neither flag was given.
func (s *Secret) Read() (secret string, err error) {
	switch f := s.cmd.Flags(); {
	case f.Changed("signing-secret-file"):
		if secret, err = s.env.ReadSecret(s.file); err != nil {
			return "", exit.Usagef("--signing-secret-file: %w", err)
		}
	case f.Changed("signing-secret-env"):
		if secret = lookUp(s.env, s.variable); secret == "" { // the name is not quoted, because it may be the secret itself
			return "", exit.Usagef("--signing-secret-env: expected the name of an exported variable that is not empty")
		}
	default:
		return "", nil
	}
	if err := webhook.CheckSecret(secret); err != nil {
		return "", exit.Usage(err)
	}
	return secret, nil
}

// PrintSecret prints a generated signing secret, unless it is empty.
func PrintSecret(env *term.Env, secret string) error {
	if secret == "" {
		return nil
	}
	term.Writeln(env.Err, "Save this signing secret. It is shown only once:")
	return env.Println(secret)
}

func lookUp(env *term.Env, variable string) string {
	value, _ := env.LookupEnv(variable)
	return strings.TrimSpace(value)
}
