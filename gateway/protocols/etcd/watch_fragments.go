package etcd

import (
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/shards/watch"
)

const (
	// heldBytesMax limits the responses that wait for a revision's last fragment. One response may exceed it.
	heldBytesMax = 8 << 20
	// heldOverheadBytes estimates the memory of a response or an event, without keys and values.
	heldOverheadBytes = 256
)

// errHeldTooMuch closes the stream. etcd clients then resume their watches after the last complete response.
var errHeldTooMuch = status.Error(codes.Unavailable, "flotilla: too many responses are waiting for the last fragment of a revision")

// fragmentOrder sends nothing else between the fragments of a revision. clientv3 has one reassembly buffer per stream, and silently
// loses events if any other response arrives in between.
//
// The node that serves the watches already keeps other events back (watch.Spec.Contiguous). That leaves the responses to the
// client's requests, and events from a second node or from a node of an older version.
type fragmentOrder struct {
	// open is true while the watch with watchID is in the middle of a revision.
	open      bool
	watchID   int64
	held      []watch.Answer
	heldBytes int
}

// deliver sends a response, followed by any that were waiting for it, or holds it for later.
func (o *fragmentOrder) deliver(a *watch.Answer, send func(*watch.Answer) error) error {
	switch {
	case o.open && a.IsProgress() && (a.All || a.WatchID == o.watchID):
		return nil // after the last fragment, its revision would be out of date
	case !o.allows(a) && o.heldBytes >= heldBytesMax:
		return errHeldTooMuch
	case !o.allows(a):
		o.held, o.heldBytes = append(o.held, *a), o.heldBytes+heldBytesOf(a)
		return nil
	}
	for ; a != nil; a = o.takeHeld() {
		o.open, o.watchID = a.Fragment, a.WatchID
		if err := send(a); err != nil {
			return err
		}
	}
	return nil
}

// allows reports whether a response may be sent now. The rejection of a duplicate watch ID has the ID of the existing watch.
func (o *fragmentOrder) allows(a *watch.Answer) bool {
	return !o.open || a.WatchID == o.watchID && !a.Created
}

// takeHeld removes and returns the oldest response that may be sent now, or returns nil.
func (o *fragmentOrder) takeHeld() *watch.Answer {
	i := slices.IndexFunc(o.held, func(a watch.Answer) bool { return o.allows(&a) })
	if i < 0 {
		return nil
	}
	a := o.held[i]
	copy(o.held[1:], o.held[:i]) // i is usually 0
	o.held[0] = watch.Answer{}
	if o.held, o.heldBytes = o.held[1:], o.heldBytes-heldBytesOf(&a); len(o.held) == 0 {
		o.held = nil
	}
	return &a
}

func heldBytesOf(a *watch.Answer) int {
	bytes := heldOverheadBytes
	for _, e := range a.Events {
		bytes += heldOverheadBytes + e.Bytes(a.PrevKV)
	}
	return bytes
}
