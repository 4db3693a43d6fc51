package route_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// A watch requires the watch permission for its whole range, and the read permission is not enough. A rejection is sent as a response on
// the stream, which stays open.
func TestWatchPermissions(t *testing.T) {
	t.Parallel()
	watching := tenancy.Permissions{{Actions: tenancy.ActionWatch, Namespace: "default", Prefix: []byte("mine/")}}
	read := tenancy.Permissions{{Actions: tenancy.ActionRead}}
	write := tenancy.Permissions{{Actions: tenancy.ActionWrite}}
	onKey := func(key string) *flotillav1.WatchCreate {
		return &flotillav1.WatchCreate{WatchId: 3, Target: &flotillav1.WatchCreate_Key{Key: []byte(key)}}
	}
	onRange := func(r *flotillav1.KeyRange) *flotillav1.WatchCreate {
		return &flotillav1.WatchCreate{WatchId: 3, Target: &flotillav1.WatchCreate_Range{Range: r}}
	}
	elsewhere := onKey("mine/a")
	elsewhere.Namespace = "other"
	allowed := errors.New("not used") // this error means that the watch reached the shard
	for _, test := range []struct {
		name        string
		permissions tenancy.Permissions
		create      *flotillav1.WatchCreate
		want        error
	}{
		{"an allowed key", watching, onKey("mine/a"), allowed},
		{"another key", watching, onKey("yours/a"), tenancy.ErrPermissionDenied},
		{"the allowed prefix", watching, onRange(&flotillav1.KeyRange{Prefix: []byte("mine/")}), allowed},
		{"a wider prefix", watching, onRange(&flotillav1.KeyRange{Prefix: []byte("mine")}), tenancy.ErrPermissionDenied},
		{"everything", watching, onRange(&flotillav1.KeyRange{}), tenancy.ErrPermissionDenied},
		{"another namespace", watching, elsewhere, tenancy.ErrPermissionDenied},
		{"who may only read", read, onKey("mine/a"), tenancy.ErrPermissionDenied},
		{"who may only write", write, onKey("mine/a"), tenancy.ErrPermissionDenied},
		{"a namespace that is not there", tenancy.FullAccess(), elsewhere, tenancy.ErrNamespaceNotFound},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			watches := newKV(&fakeHost{}).NewWatches(t.Context(), watch.StreamConfig{})
			defer watches.Close()
			watches.Create(asTenant(t.Context(), test.permissions), test.create)
			answers, err := watches.Next(t.Context(), nil)
			require.NoError(t, err)
			require.Len(t, answers, 1)
			require.True(t, answers[0].Created && answers[0].Canceled)
			require.Equal(t, int64(3), answers[0].WatchID)
			require.ErrorContains(t, answers[0].Err, test.want.Error())
		})
	}
}

func TestWatchRequiresAuthentication(t *testing.T) {
	t.Parallel()
	watches := newKV(&fakeHost{}).NewWatches(t.Context(), watch.StreamConfig{})
	defer watches.Close()
	require.ErrorIs(t, watches.CreateOne(context.WithoutCancel(t.Context()), &flotillav1.WatchCreate{}), tenancy.ErrUnauthenticated)
	var invalid *mvcc.InvalidError
	require.ErrorAs(t, watches.CreateOne(asTenant(t.Context(), tenancy.FullAccess()), &flotillav1.WatchCreate{}), &invalid)
	require.Equal(t, "target", invalid.Field)
}
