package flotilla

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCacheOfRateLimitDenialsIsBounded(t *testing.T) {
	t.Parallel()
	cache := newDenialCache()
	for i := range 2 * denialsMax {
		cache.remember(bucketCheck{bucket: bucketID{name: strconv.Itoa(i)}}, RateLimitResult{})
	}
	require.Len(t, cache.denials, denialsMax)
}

func TestRateLimitDenialIsNotCachedIfTokensAreRefundedDuringTheCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newDenialCache()
		check := bucketCheck{limit: RateLimit{Rate: 1}.withDefaults(), cost: 1}
		denied := RateLimitResult{RetryAfter: time.Second, ResetAfter: time.Second}
		cache.begin(&check)
		cache.forget(check.bucket)
		cache.remember(check, denied)
		require.Nil(t, cache.begin(&check))

		cache.remember(check, denied)
		require.Equal(t, &denied, cache.begin(&check))
	})
}
