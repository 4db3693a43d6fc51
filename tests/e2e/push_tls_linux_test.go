package e2e

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

// The node runs in a process of its own, because a process reads SSL_CERT_FILE only once.
func TestPushToAnHTTPSTargetWithAPrivateCA(t *testing.T) {
	t.Parallel()
	r := &pushReceiver{got: make(chan *pushed, 100)}
	server := httptest.NewTLSServer(r.handler(nil))
	t.Cleanup(server.Close)
	roots := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))

	dev := process.NewHome(t).With("SSL_CERT_FILE="+roots).Dev(t, filepath.Join(t.TempDir(), "data"))
	u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
	secret := u.set(&flotillav1.PushSettings{Url: server.URL})
	u.send("encrypted")
	p := r.next(t)
	require.Equal(t, "encrypted", p.Body)
	require.True(t, p.signedWith(secret))
	require.EqualValues(t, 1, u.drained().GetAcked())
}
