// Package limitflags parses rate limits and formats their results, for `flotilla ratelimit` and `flotilla kv txn`.
package limitflags

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Flags describes a rate limit and the cost of one call.
type Flags struct {
	Limit flotilla.RateLimit
	Cost  uint32
}

// Bind adds the flags to f. Call Validate after they are parsed.
func Bind(f *pflag.FlagSet) *Flags {
	l := &Flags{}
	f.Uint32Var(&l.Limit.Rate, "rate", 0, "tokens that the bucket gains per period (required)")
	f.DurationVar(&l.Limit.Period, "period", time.Second, "period of the rate")
	f.Uint32Var(&l.Limit.Burst, "burst", 0, "tokens in a full bucket; 0 means the rate")
	f.Uint32Var(&l.Cost, "cost", 1, "tokens for this call")
	config.OnCommandLine(f, "rate", "period", "burst", "cost")
	return l
}

// Parse parses and validates the flags in a transaction's condition.
func Parse(args []string) (*Flags, error) {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.SetOutput(io.Discard)
	l := Bind(f)
	cmdline.ExtendDurations(f)
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	if f.NArg() > 0 {
		return nil, fmt.Errorf("unexpected %q: use --rate, --period, --burst and --cost", f.Arg(0))
	}
	return l, l.Validate()
}

// Validate requires a rate, and rejects zeros that the SDK would replace with defaults.
func (l *Flags) Validate() error {
	switch {
	case l.Limit.Rate == 0:
		return errors.New("--rate is required, and must be at least 1")
	case l.Limit.Period <= 0:
		return errors.New("--period must be positive")
	case l.Cost == 0:
		return errors.New("--cost must be at least 1")
	}
	return nil
}

// JSON returns the JSON output for a result.
func JSON(r *flotilla.RateLimitResult) output.Object {
	return output.Object{{"allowed", r.Allowed}, {"remaining", r.Remaining}, {"retry_after", r.RetryAfter}, {"reset_after", r.ResetAfter}}
}

// Text describes a result in one line.
func Text(r *flotilla.RateLimitResult) string {
	if r.Allowed {
		return fmt.Sprintf("allowed, %d remaining, full in %s", r.Remaining, r.ResetAfter)
	}
	return fmt.Sprintf("denied, %d remaining, retry in %s", r.Remaining, r.RetryAfter)
}
