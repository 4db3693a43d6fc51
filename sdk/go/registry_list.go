package flotilla

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// An instanceList is a watcher's copy of a service, which the server updates with differences.
type instanceList struct {
	// version is nil while the watcher needs the whole list.
	version *uint64
	table   instanceTable
	// changed is true if the application has not seen this version.
	changed bool
}

// followInstances calls visit with the whole list, initially and after each change. See follow.
func (r *Registry) followInstances(ctx context.Context, service string, visit func([]Instance) bool) error {
	var list instanceList
	for {
		stopped := false
		err := followPushed(ctx, r.client, r.client.newRetryLoop(false), func(wait *durationpb.Duration) *flotillav1.ResolveServiceRequest {
			return &flotillav1.ResolveServiceRequest{
				Namespace: r.namespace, Service: service, KnownVersion: list.version, Wait: wait,
				AcceptChanges: true, Compression: flotillav1.Compression_COMPRESSION_GZIP_PROTO,
			}
		}, r.client.services.ResolveService, true, func(response *flotillav1.ResolveServiceResponse, superseded bool) bool {
			if !list.apply(response) {
				return false
			}
			if list.changed && !superseded {
				list.changed, stopped = false, !visit(list.table.list())
			}
			return !stopped
		})
		if err != nil || stopped {
			return err
		}
	}
}

// apply updates the list. If the response is a difference from another version, it returns false and forgets its own version.
func (l *instanceList) apply(response *flotillav1.ResolveServiceResponse) bool {
	switch {
	case l.version != nil && *l.version == response.GetVersion():
		return true
	case response.BaseVersion == nil:
		l.table.fill(instancesOf(response.GetInstances()))
	case l.version == nil || *l.version != response.GetBaseVersion():
		l.version = nil
		return false
	default:
		for _, id := range response.GetRemovedIds() {
			l.table.remove(id)
		}
		for _, i := range response.GetInstances() {
			l.table.put(instanceOf(i))
		}
	}
	l.version, l.changed = new(response.GetVersion()), true
	return true
}
