package flotilla

import (
	"context"
	"maps"
	"slices"
	"strings"
	"unique"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// An instanceList is a watcher's copy of a service, which the server updates with differences.
type instanceList struct {
	// version is nil while the watcher needs the whole list.
	version *uint64
	// sorted is sorted by ID.
	sorted []*Instance
	// changed is true if the application has not seen this version.
	changed bool
	// metadata is that of the last instance that was received.
	metadata map[string]string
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
				list.changed, stopped = false, !visit(list.snapshot())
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
		all := make([]Instance, len(response.GetInstances())) // one allocation, so that snapshot reads it in order
		l.sorted = make([]*Instance, len(all))
		for n, i := range response.GetInstances() {
			all[n], l.sorted[n] = l.convert(i), &all[n]
		}
	case l.version == nil || *l.version != response.GetBaseVersion():
		l.version = nil
		return false
	default:
		for _, id := range response.GetRemovedIds() {
			if at, found := l.find(id); found {
				l.sorted = slices.Delete(l.sorted, at, at+1)
			}
		}
		for _, i := range response.GetInstances() {
			if at, found := l.find(i.GetId()); found {
				l.sorted[at] = new(l.convert(i))
			} else {
				l.sorted = slices.Insert(l.sorted, at, new(l.convert(i)))
			}
		}
	}
	l.version, l.changed = new(response.GetVersion()), true
	return true
}

// convert lets an instance share the values that most instances have in common. They would be two thirds of the list's memory.
func (l *instanceList) convert(received *flotillav1.Instance) Instance {
	i := instanceOf(received)
	i.Service, i.Zone, i.Version = unique.Make(i.Service).Value(), unique.Make(i.Zone).Value(), unique.Make(i.Version).Value()
	if maps.Equal(i.Metadata, l.metadata) {
		i.Metadata = l.metadata
	}
	l.metadata = i.Metadata
	return i
}

func (l *instanceList) find(id string) (int, bool) {
	return slices.BinarySearchFunc(l.sorted, id, func(i *Instance, id string) int { return strings.Compare(i.ID, id) })
}

// snapshot returns a list that the application can keep, sort or filter.
func (l *instanceList) snapshot() []Instance {
	instances := make([]Instance, len(l.sorted))
	for n, i := range l.sorted {
		instances[n] = *i
	}
	return instances
}
