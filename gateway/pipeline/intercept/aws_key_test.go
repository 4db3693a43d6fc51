package intercept

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

type zeroPairKey struct{}

func (zeroPairKey) PairKey(context.Context) (auth.PairKey, error) {
	return auth.NewPairKey(make([]byte, 32))
}

func TestAWSSignedRequestFailsIfItsKeyIsRevokedDuringTheUpload(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	_, err := f.Signed(t.Context(), zeroPairKey{}, auth.AccessKeyID(f.key.ID), "", func(string) error { return nil })
	require.NoError(t, err)
	_, err = f.Signed(t.Context(), zeroPairKey{}, auth.AccessKeyID(f.key.ID), "", func(string) error {
		delete(f.records.keys, f.key.ID)
		return nil
	})
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
}
