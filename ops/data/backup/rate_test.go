package backup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

func TestBackupRateLimitsAreParsed(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]Rate{
		"20MB/s": 20e6, "20M": 20e6, " 20 mb": 20e6, "20MiB": 20 << 20, "1.5GB/s": 1.5e9, "1tbps": 1e12, "500k": 500e3, "2000000": 2e6,
	} {
		var r Rate
		require.NoError(t, r.Set(text), text)
		require.InEpsilon(t, float64(want), float64(r), 1e-9, text)
	}
	for text, want := range map[string]string{
		"": "invalid rate", "fast": "invalid rate", "-1MB": "invalid rate", "20Mbit/s": "expected bytes per second", "20MB/h": "invalid rate", "20": "at least 0.1MB/s", "0": "too slow",
	} {
		var r Rate
		require.ErrorContains(t, r.Set(text), want, text)
	}
}

// Every accepted rate survives a round trip through String.
func FuzzRate(f *testing.F) {
	for _, text := range []string{"20MB/s", "1.5 GiB", "9999999999999999999999t", "1e9"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var r, again Rate
		if r.Set(text) != nil {
			return
		}
		require.GreaterOrEqual(t, r, rateMin)
		require.NoError(t, again.Set(r.String()), "%q", r.String())
		require.InEpsilon(t, float64(r), float64(again), 1e-9)
	})
}

// slowly is a fake cluster whose backup has several parts.
type slowly struct {
	Cluster
	parts int
}

func (s *slowly) ReadBackup(context.Context, *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error) {
	s.parts--
	part := &adminv1.ReadBackupResponse{Rows: make([]byte, 1<<20)}
	if s.parts == 0 {
		part.State = []byte("state")
	}
	return part, nil
}

func (*slowly) WriteRestore(context.Context, *adminv1.WriteRestoreRequest) (*adminv1.WriteRestoreResponse, error) {
	return &adminv1.WriteRestoreResponse{}, nil
}

func TestRateLimitAppliesToBackupsAndRestores(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &Copier{Cluster: &slowly{parts: 20}, Limit: Rate(1 << 20).Limiter()}
		began := time.Now()
		require.NoError(t, c.read(t.Context(), "id", nil, func(*adminv1.ReadBackupResponse) error { return nil }, new(End)))
		require.InDelta(t, 20, time.Since(began).Seconds(), 1)
		began = time.Now()
		for range 10 {
			require.NoError(t, (&restore{Copier: c}).write(t.Context(), make([]byte, 1<<20)))
		}
		require.InDelta(t, 10, time.Since(began).Seconds(), 1)
	})
}
