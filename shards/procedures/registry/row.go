package registry

import (
	"bytes"
	"encoding/binary"
	"fmt"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A service has these rows:
//
//	1 | name                -> internal.v1.ServiceState
//	2 | name | 0xff | id    -> internal.v1.RegisteredInstance
//	8 | name                -> its change log, if the service is large (changes.go)
//
// An instance is attached to its lease under the name "name | 0xff | id | 0xff | token (8 B)". The same name identifies the
// instance's timer, and the signal that is sent when its registration ends. IDs and service names are UTF-8, so they never
// contain the byte 0xff.
const (
	serviceRows   = 1
	instanceRows  = 2
	changeLogRows = 8
)

func serviceKey(name string) []byte { return append([]byte{serviceRows}, name...) }

func changeLogKey(name string) []byte { return append([]byte{changeLogRows}, name...) }

func instanceKey(service, id string) []byte {
	key := make([]byte, 0, 2+len(service)+len(id))
	return append(append(append(append(key, instanceRows), service...), procedure.NameEnd), id...)
}

func attachmentName(service, id string, token uint64) []byte {
	name := make([]byte, 0, len(service)+len(id)+10)
	name = append(append(append(name, service...), procedure.NameEnd), id...)
	return binary.BigEndian.AppendUint64(append(name, procedure.NameEnd), token)
}

func ofAttachment(name []byte) (service, id string, token uint64) {
	end := max(len(name)-9, 0)
	before, after, ok := bytes.Cut(name[:end], []byte{procedure.NameEnd})
	if !ok {
		procedure.Fail(fmt.Errorf("%w: an instance has no service", procedure.ErrBadRow))
	}
	return string(before), string(after), binary.BigEndian.Uint64(name[end+1:])
}

func readInstance(rows procedure.Reader, service, id string) *internalv1.RegisteredInstance {
	return procedure.ReadRow[internalv1.RegisteredInstance](rows, instanceKey(service, id))
}

// A service is a transaction's view of a service's state.
type service struct {
	tx   procedure.Tx
	name string
	*internalv1.ServiceState
	// hadChangeLog and wasDoubting describe the stored state.
	hadChangeLog, wasDoubting bool
}

func openService(tx procedure.Tx, name string) *service {
	state := procedure.ReadRow[internalv1.ServiceState](tx, serviceKey(name))
	return &service{tx, name, procedure.OrNew(state), hasChangeLog(state), state.GetDoubting()}
}

// save stores a changed service and signals its waiters. A service without instances or settings is deleted. Its version then
// reads as 0, which differs from every stored version (V1). id names the instance that has changed, and is empty if none has.
func (s *service) save(id string) {
	s.doubt()
	s.tx.Signal(serviceKey(s.name))
	if s.GetInstances() == 0 && s.GetGone() == 0 && s.GetSettings() == nil {
		s.tx.DeleteRow(serviceKey(s.name))
		return
	}
	previous := s.GetVersion()
	s.Version = procedure.NewVersion(s.tx)
	procedure.WriteRow(s.tx, serviceKey(s.name), s.ServiceState)
	s.logChange(previous, id)
}
