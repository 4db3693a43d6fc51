package backup

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/time/rate"
)

// A Rate is a transfer limit in uncompressed bytes per second. 0 means unlimited.
type Rate float64

// rateMin is the lowest rate. The cluster abandons a backup if a part takes a minute.
const rateMin Rate = 100e3

var rateForm = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?) *(?:([kmgt])(i)?)?b?(?:/s|ps)?$`)

// Set implements pflag.Value. It parses a rate such as 20MB/s, 20M or 20MiB.
func (r *Rate) Set(text string) error {
	found := rateForm.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if found == nil {
		return fmt.Errorf("invalid rate %q: expected bytes per second, such as 20MB/s or 20MiB/s", text)
	}
	number, err := strconv.ParseFloat(found[1], 64)
	if err != nil {
		return err
	}
	unit := 1000.
	if found[3] != "" {
		unit = 1024
	}
	for range strings.Index("_kmgt", cmp.Or(found[2], "_")) {
		number *= unit
	}
	if Rate(number) < rateMin {
		return fmt.Errorf("rate %q is too slow and would time out: use at least %s", text, rateMin)
	}
	*r = Rate(number)
	return nil
}

// String returns the rate in a form that Set accepts.
func (r Rate) String() string {
	if r == 0 {
		return ""
	}
	return strconv.FormatFloat(float64(r)/1e6, 'f', -1, 64) + "MB/s"
}

// Type implements pflag.Value.
func (Rate) Type() string { return "rate" }

// Limiter returns a limiter for the rate, or nil if the rate is 0.
func (r Rate) Limiter() *rate.Limiter {
	if r == 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(r), int(rateMin)) // a small burst, to keep the load even
}

// pace waits until the rate limit allows that many bytes.
func (c *Copier) pace(ctx context.Context, bytes int) error {
	for c.Limit != nil && bytes > 0 {
		n := min(bytes, c.Limit.Burst())
		if err := c.Limit.WaitN(ctx, n); err != nil {
			return err
		}
		bytes -= n
	}
	return nil
}
