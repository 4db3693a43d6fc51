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

// A Rate is how many bytes a second go between a cluster and a place, as they are before they are compressed; 0 is as many as can.
type Rate float64

// rateMin is the least: a cluster gives a backup up that takes a minute for the next part.
const rateMin Rate = 100e3

var rateForm = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?) *(?:([kmgt])(i)?)?b?(?:/s|ps)?$`)

// Set reads a rate such as 20MB/s, 20M or 20MiB. It is that of pflag.Value.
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

// String is a rate as Set reads it.
func (r Rate) String() string {
	if r == 0 {
		return ""
	}
	return strconv.FormatFloat(float64(r)/1e6, 'f', -1, 64) + "MB/s"
}

// Type implements pflag.Value.
func (Rate) Type() string { return "rate" }

// Limiter keeps to a rate; it is nil for 0.
func (r Rate) Limiter() *rate.Limiter {
	if r == 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(r), int(rateMin)) // so little at once that nobody notices
}

// pace waits until the rate allows to transfer more bytes.
func (c *Carrier) pace(ctx context.Context, bytes int) error {
	for c.Limit != nil && bytes > 0 {
		n := min(bytes, c.Limit.Burst())
		if err := c.Limit.WaitN(ctx, n); err != nil {
			return err
		}
		bytes -= n
	}
	return nil
}
