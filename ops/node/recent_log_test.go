package node

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRecentLogBufferIsBoundedAndRedactsUserData(t *testing.T) {
	t.Parallel()
	var recent recentLog
	var whole strings.Builder
	log := recent.tee(slog.New(slog.NewTextHandler(&whole, &slog.HandlerOptions{Level: slog.LevelDebug})))
	for i := range recentLinesMax {
		log.Info("line", "number", i)
	}
	log.Debug("no answer", "path", "/v1/kv/private")
	log.Error("request failed", "request_id", "private", "err", fmt.Errorf("read %q: broken", "private"))
	log.Info("long", "what", strings.Repeat("private", 1000))
	lines := strings.Split(strings.TrimSpace(recent.String()), "\n")
	require.Len(t, lines, recentLinesMax)
	require.True(t, strings.HasSuffix(lines[0], "number=2"), lines[0])
	require.Contains(t, lines[recentLinesMax-2], "read REDACTED: broken")
	require.NotContains(t, recent.String(), "private")
	require.Equal(t, 1003, strings.Count(whole.String(), "private"), "the main log is not redacted")
}
