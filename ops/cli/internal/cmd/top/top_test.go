package top

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func reportWith(name string) *adminv1.GetTopResponse {
	rows := slices.Repeat([]*flotillav1.TopRow{{Name: name, Description: name, RejectedPerSecond: map[string]float64{name: 1}}}, 10)
	return &adminv1.GetTopResponse{MissingNodes: map[string]string{name: name}, Traffic: &flotillav1.GetTopResponse{
		Nodes: 2, ApiKeys: rows, Addresses: rows, Operations: rows, Queues: rows, Keys: []*flotillav1.TopRow{{Key: []byte(name), Namespace: name}},
	}}
}

func TestControlCharactersInNamesAreEscaped(t *testing.T) {
	t.Parallel()
	report := reportWith("\x1b[2J\r\nline\u202e\x9b")
	for _, text := range []string{screenOf("title", report, 200, 50), tableOf(report, unlimited, unlimited)} {
		require.Equal(t, text, string(term.Escape([]byte(text))))
		require.NotContains(t, text, "\nline")
		require.Contains(t, text, `\x1b[2J`)
	}
}

func TestEveryListFitsOnASmallScreen(t *testing.T) {
	t.Parallel()
	lines := strings.Split(screenOf("title", reportWith(strings.Repeat("é", 100)), 80, 24), "\n")
	require.LessOrEqual(t, len(lines), 24)
	require.Contains(t, lines, "QUEUES")
	for _, line := range lines {
		require.LessOrEqual(t, len([]rune(line)), 80)
	}
}

func TestLiveViewSurvivesAnOutageButExitsIfItsCredentialIsRevoked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		revoked := connect.NewError(connect.CodeUnauthenticated, errors.New("revoked"))
		results := []error{nil, connect.NewError(connect.CodeUnavailable, errors.New("down")), nil, revoked}
		var out strings.Builder
		require.ErrorIs(t, follow(t.Context(), &term.Env{Out: &out}, func(time.Duration) (_ *adminv1.GetTopResponse, err error) {
			if err, results = results[0], results[1:]; err != nil {
				return nil, err
			}
			return reportWith("jobs"), nil
		}), revoked)
		screens := strings.Split(out.String(), "\x1b[H\x1b[2J")[1:]
		require.Len(t, screens, 3)
		for i, screen := range screens {
			require.Contains(t, screen, "jobs")
			require.Equal(t, i == 1, strings.HasPrefix(screen, "STALE"))
		}
	})
}

func TestTextIsFittedToANarrowScreen(t *testing.T) {
	t.Parallel()
	report := reportWith(strings.Repeat("x", 100))
	report.Traffic.Total = &flotillav1.TopRow{RejectedPerSecond: map[string]float64{"api_key_requests_per_second": 1}}
	require.Contains(t, screenOf("title", report, 80, 24), "api_key_requests_per_second")
	require.Equal(t, []string{"日本語", "日本…", "日…"}, []string{truncate("日本語", 6), truncate("日本語", 5), truncate("日本語", 4)})
}

// frozenFirstNode is a client whose first call hangs.
type frozenFirstNode struct{ calls int }

func (c *frozenFirstNode) GetTop(ctx context.Context, _ *adminv1.GetTopRequest) (*adminv1.GetTopResponse, error) {
	if c.calls++; c.calls == 1 {
		<-ctx.Done()
	}
	return reportWith("jobs"), ctx.Err()
}

func TestUnresponsiveNodeIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := getWithFailover(ctx, &frozenFirstNode{}, nil)
		require.NoError(t, err)
	})
}
