package e2e

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// A URL with the wrong port or path is reported immediately.
func TestWrongAPIURLIsReported(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	for name, c := range map[string]struct{ url, told string }{
		"the port of etcd's clients": {node.Info.EtcdURL, "supports only gRPC"},
		"the operators' port":        {node.Info.OpsURL, "is the URL correct"},
		"a path too many":            {node.Info.APIURL + "/foo", `"/foo"`},
		"a path of the keys":         {node.Info.APIURL + "/v1/kv", `"/v1/kv"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client, err := flotilla.New(flotilla.Config{URL: c.url, APIKey: node.Info.APIKey, Timeout: time.Hour, AttemptsMax: 1 << 30})
			require.NoError(t, err)
			t.Cleanup(func() { _ = client.Close() })
			ns := client.Namespace("default")
			_, err = ns.KV.Put(t.Context(), "k", nil, nil)
			require.ErrorContains(t, err, c.told)
			require.False(t, flotilla.OutcomeUnknown(err))
			_, err = ns.Leases.Get(t.Context(), 7, nil)
			require.ErrorContains(t, err, c.told)
			for _, err := range ns.KV.Watch(t.Context(), flotilla.AllKeys(), nil) {
				require.ErrorContains(t, err, c.told)
			}
		})
	}
	client := node.Client(t)
	_, err := client.Namespace("default").Leases.Get(t.Context(), 7, nil)
	require.ErrorIs(t, err, flotilla.ErrLeaseNotFound)
	_, err = client.Namespace("none").KV.Get(t.Context(), "k", nil)
	require.ErrorIs(t, err, flotilla.ErrNamespaceNotFound)
}
