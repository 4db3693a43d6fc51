// Package pushflags defines the flags that configure push requests, which `push set`, `schedule put` and
// `queue forward` share. None of them is read from a FLOTILLA_ variable, which would apply to every target.
package pushflags

import (
	"cmp"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const concurrencyMax = 1000

// Flags holds a command's push flags. Call Parse before using it.
type Flags struct {
	// Settings contains the given settings. The others are zero.
	Settings flotilla.PushSettings
	// SecretHeaders combines the secret headers from all sources.
	SecretHeaders map[string]string
	// SigningSecret is empty unless the user provided it.
	SigningSecret string
	// ClearHeaders makes Apply remove the target's current headers.
	ClearHeaders bool
	// Paused makes Apply pause the target.
	Paused bool

	env     *term.Env
	cmd     *cobra.Command
	headers headerFlags
	secret  *Secret
}

// Bind adds the flags for headers, the signing secret and the timeout.
func Bind(env *term.Env, cmd *cobra.Command) *Flags {
	p := &Flags{env: env, cmd: cmd, secret: BindSecret(env, cmd)}
	p.headers.bind(cmd.Flags())
	cmd.Flags().DurationVar(&p.Settings.Timeout, "timeout", 0, "timeout of each push request, up to 30m (default 30s)")
	config.OnCommandLine(cmd.Flags(), "timeout")
	return p
}

// BindAll is Bind with additional flags for concurrency and retries.
func BindAll(env *term.Env, cmd *cobra.Command) *Flags {
	p, f := Bind(env, cmd), cmd.Flags()
	f.IntVar(&p.Settings.Concurrency, "concurrency", 0, "maximum number of concurrent requests, up to 1000 (default 10)")
	f.DurationVar(&p.Settings.RetryPeriod, "retry-period", 0, "dead-letter a message once its retry delays add up to this (default 3d)")
	f.DurationVar(&p.Settings.BackoffMin, "backoff-min", 0, "delay before the first retry, doubled for each further retry (default 1s)")
	f.DurationVar(&p.Settings.BackoffMax, "backoff-max", 0, "longest delay between retries (default 1h)")
	config.OnCommandLine(f, "concurrency", "retry-period", "backoff-min", "backoff-max")
	return p
}

// Parse validates the flags, and reads the files and variables that they name.
func (p *Flags) Parse() (err error) {
	switch s := &p.Settings; {
	case s.Concurrency < 0 || s.Concurrency > concurrencyMax:
		return exit.Usagef("--concurrency must be 1 to %d, or 0 for the default", concurrencyMax)
	case min(s.Timeout, s.RetryPeriod, s.BackoffMin, s.BackoffMax) < 0:
		return exit.Usagef("timeouts and retry delays must be positive")
	case max(s.BackoffMin, s.BackoffMax) > webhook.DelayMax:
		return exit.Usagef("--backoff-min and --backoff-max must be at most 12h")
	}
	if p.Settings.Headers, p.SecretHeaders, err = p.headers.parse(p.env); err != nil {
		return exit.Usage(err)
	}
	p.SigningSecret, err = p.secret.Read()
	return err
}

// withoutCleared returns s without the settings whose flags were given as 0, which restores their defaults.
func (p *Flags) withoutCleared(s flotilla.PushSettings) flotilla.PushSettings {
	f, given := p.cmd.Flags(), &p.Settings
	cmdline.CopyIfGiven(f, "timeout", &s.Timeout, given.Timeout)
	cmdline.CopyIfGiven(f, "concurrency", &s.Concurrency, given.Concurrency)
	cmdline.CopyIfGiven(f, "retry-period", &s.RetryPeriod, given.RetryPeriod)
	cmdline.CopyIfGiven(f, "backoff-min", &s.BackoffMin, given.BackoffMin)
	cmdline.CopyIfGiven(f, "backoff-max", &s.BackoffMax, given.BackoffMax)
	return s
}

// Given reports whether any of the flags that Bind adds was used.
func (p *Flags) Given() bool {
	return len(p.Settings.Headers)+len(p.SecretHeaders) > 0 || p.SigningSecret != "" || p.Settings.Timeout != 0
}

// WithDefaults returns the settings that a new target would have.
func (p *Flags) WithDefaults() flotilla.PushSettings {
	return p.override(flotilla.PushSettings{
		Timeout: webhook.TimeoutDefault, Concurrency: 10, RetryPeriod: 72 * time.Hour, BackoffMin: time.Second, BackoffMax: time.Hour,
	})
}

// override returns s with the given settings replaced.
func (p *Flags) override(s flotilla.PushSettings) flotilla.PushSettings {
	given := &p.Settings
	if p.ClearHeaders || len(given.Headers) > 0 {
		s.Headers = given.Headers
	}
	if s.BackoffMax != 0 {
		s.BackoffMax = max(s.BackoffMax, given.BackoffMin)
	}
	return flotilla.PushSettings{
		URL: cmp.Or(given.URL, s.URL), Headers: s.Headers, Timeout: cmp.Or(given.Timeout, s.Timeout),
		Concurrency: cmp.Or(given.Concurrency, s.Concurrency), RetryPeriod: cmp.Or(given.RetryPeriod, s.RetryPeriod),
		BackoffMin: cmp.Or(given.BackoffMin, s.BackoffMin), BackoffMax: cmp.Or(given.BackoffMax, s.BackoffMax),
	}
}
