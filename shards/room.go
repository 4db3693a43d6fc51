package shards

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Room is what the node's disk has room for. Each value includes those after it.
type Room uint32

const (
	// RoomForAll is the normal state.
	RoomForAll Room = iota
	// RoomForDeletions lets in what removes keys, and refuses other commands with
	// ErrDiskFull: a deletion costs room at first, and gives back more once the
	// revisions before it are dropped.
	RoomForDeletions
	// RoomForMaintenance lets in what drops old revisions, what keeps and ends leases,
	// and what the platform writes itself: without its records nodes could not come
	// back to take over.
	RoomForMaintenance
	// RoomForNothing refuses all commands, and takes no entries from other nodes: the
	// consensus library ends the process when it cannot write its log.
	RoomForNothing
)

// Admits reports whether the disk has room for a call.
func (r Room) Admits(c *Call) bool {
	maintains := c.FreesSpace || c.Tenant == tenancy.SystemTenant
	switch r {
	case RoomForAll:
		return true
	case RoomForDeletions:
		return maintains || deletes(c.Command)
	case RoomForMaintenance:
		return maintains
	default:
		return false
	}
}

// deletionBytesMax bounds the commands that are looked at: what is larger has values.
const deletionBytesMax = 1 << 20

// deletes reports whether an encoded command only removes keys.
func deletes(encoded []byte) bool {
	if len(encoded) > deletionBytesMax {
		return false
	}
	var c internalv1.Command
	if proto.Unmarshal(encoded, &c) != nil {
		return false // whoever decodes it next says so
	}
	if FreesSpace(&c) {
		return true
	}
	req := mvcc.Chosen(&c)
	op := machine.OpOf(req)
	if op == nil {
		return false
	}
	for op := range machine.Parts(op, req) { // those of all ways through a transaction
		if op == nil || !op.StoresNothing && !op.FreesSpace {
			return false
		}
	}
	return true
}
