package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/tls/joinsecret"
)

func TestAdviceNamesTheJoinSecretFileOnlyIfItIsUsable(t *testing.T) {
	t.Parallel()
	advice := func(file string) string {
		keys, err := joinsecret.Open(joinsecret.Config{File: file, Optional: true, DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		return (&peerAuth{localNode: &localNode{cfg: Config{JoinSecretFile: file}}, keys: keys}).advice()
	}
	usable := filepath.Join(t.TempDir(), JoinSecretName)
	require.Contains(t, advice(usable), usable)
	require.Contains(t, advice(filepath.Join(os.DevNull, JoinSecretName)), "set --join-secret-file")
}
