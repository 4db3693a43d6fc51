package flotilla_test

import (
	"context"
	"fmt"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Each user can request two password resets per day.
func ExampleRateLimiter_Check() {
	ctx, ns := context.Background(), wholeNamespace("rate-limiter")
	limiter := ns.RateLimiter(flotilla.RateLimit{Rate: 2, Period: 24 * time.Hour}, nil)
	for range 3 {
		result, err := limiter.Check(ctx, "resets/eve", nil)
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(result.Allowed, result.Remaining, result.RetryAfter.Round(time.Hour))
	}
	// Output:
	// true 1 0s
	// true 0 0s
	// false 0 12h0m0s
}
