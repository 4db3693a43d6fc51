package process

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// DevUnread starts a dev node whose output, including its log, goes to the given file. It waits for readiness without reading
// that output.
func DevUnread(t *testing.T, to *os.File) *Process {
	t.Helper()
	p := newDev(t, NewHome(t), filepath.Join(t.TempDir(), "data"))
	p.unread = to
	p.Launch(t, "--log-level", "debug")
	client := http.Client{Timeout: 5 * time.Second}
	serves := func() bool {
		if p.readInfo() != nil {
			return false
		}
		response, err := client.Get(p.Info.OpsURL + "/readyz")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	}
	require.Eventually(t, func() bool { return !p.running() || serves() }, startTimeout, 20*time.Millisecond)
	require.True(t, p.running(), "the node has ended")
	return p
}
