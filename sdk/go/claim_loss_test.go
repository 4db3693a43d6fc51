package flotilla

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A lock that a transaction releases is not reported as lost, even if the client is notified of the release before the
// transaction returns.
func TestLockReleasedByATransactionIsNotReportedAsLost(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]error{"given back": nil, "lost": errLostForTest} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := &claim{held: newHolding()}
			txn := Txn{Then: []Op{{txn: &Txn{Else: []Op{{lock: c}}}}}}
			over := txn.leaving()
			c.gone(errLostForTest)
			require.False(t, c.held.over())
			if want == nil {
				c.held.end(nil) // does what claim.released would do
			}
			over()
			require.True(t, c.held.over())
			require.Equal(t, want, c.held.reason())
		})
	}
}

var errLostForTest = leaseLost(1, "is lost", nil)
