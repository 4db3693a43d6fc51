package lock

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// processBytesMax limits the length of the host name and of the process name that a client reports.
const processBytesMax = 255

func recordingActor[R proto.Message](d procedure.Declaration[R]) procedure.Declaration[R] {
	d.RecordsActor = true
	return d
}

// identify records in a claim which credential and client process made it. It also validates the process. The operation's Check
// function cannot do that, because Check does not know the feature level, and older log entries
// may have any process field.
func identify(tx procedure.Tx, c *internalv1.LockClaim, p *flotillav1.ClientProcess) error {
	if predatesIdentity(tx) {
		return nil
	}
	c.Credential = tx.Actor()
	// Copy only the known fields, because the size of unknown protobuf fields is not limited.
	if p != nil {
		c.Process = &flotillav1.ClientProcess{Host: p.GetHost(), Pid: p.GetPid(), Name: p.GetName()}
	}
	return cmp.Or(
		procedure.CheckSize("process_host_bytes_max", len(p.GetHost()), processBytesMax, "use a shorter host name"),
		procedure.CheckSize("process_name_bytes_max", len(p.GetName()), processBytesMax, "use a shorter process name"),
	)
}
