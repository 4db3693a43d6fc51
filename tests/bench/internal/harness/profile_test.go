package harness

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachServerHasItsOwnProfileFile(t *testing.T) {
	t.Parallel()
	for other, o := range map[string]Options{
		"etcd":   {Nodes: 1, FlotillaPath: "ours", EtcdPath: "theirs"},
		"before": {Nodes: 1, FlotillaPath: "ours", BeforePath: "theirs"},
	} {
		o.Dir = t.TempDir()
		b, err := New(o, io.Discard, io.Discard)
		require.NoError(t, err)
		ours, err := b.MakeFlotilla("flotilla")
		require.NoError(t, err)
		theirs, err := b.MakeOther(other)
		require.NoError(t, err)
		put := Workload{Name: "put"}
		require.Equal(t, "put-64-flotilla-server.pprof", profileName(put, 64, ours, "server"))
		require.Equal(t, "put-64-"+other+"-server.pprof", profileName(put, 64, theirs, "server"))
	}
}
