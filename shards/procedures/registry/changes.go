package registry

import (
	"encoding/binary"
	"fmt"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A large service has a change log, so that gateways can update their copies without reading all instances. It is one row that
// lists the most recent changes, oldest first:
//
//	version (uvarint) | length of the ID (1 B) | ID
//
// The first entry only names the version to which the second change was made. The log is not protobuf, because the end of a lease
// can change thousands of instances in one commit, and must not decode the log for each of them.
const (
	// loggedInstancesMin is the size from which a service has a change log. Reading all of a smaller service is cheap enough.
	loggedInstancesMin = 32
	// changeLogBytesMax is enough for about 50 changes. A gateway that has missed more reads all instances once for all of them.
	changeLogBytesMax = 2 << 10
)

// LevelChanges is the feature level from which services have change logs, and gateways can read them.
const LevelChanges = 13

func hasChangeLog(state *internalv1.ServiceState) bool {
	return state.GetInstances()+state.GetGone() >= loggedInstancesMin
}

// logChange records that the service has gone from the previous version to its current one by a change of one instance, or of none
// if id is empty.
func (s *service) logChange(previous uint64, id string) {
	key := changeLogKey(s.name)
	switch {
	case predatesChangeLog(s.tx):
	case !hasChangeLog(s.ServiceState):
		if s.hadChangeLog {
			s.tx.DeleteRow(key)
		}
	case s.GetDoubting() != s.wasDoubting: // all instances whose leases have ended have appeared or disappeared
		s.tx.SetRow(key, appendChange(nil, s.GetVersion(), ""))
	default:
		log, ok := s.tx.Row(key)
		if !ok {
			log = appendChange(nil, previous, "")
		}
		change := appendChange(nil, s.GetVersion(), id)
		for len(log)+len(change) > changeLogBytesMax {
			_, _, log = cutChange(log)
		}
		s.tx.SetRow(key, slices.Concat(log, change))
	}
	s.hadChangeLog, s.wasDoubting = hasChangeLog(s.ServiceState), s.GetDoubting()
}

func appendChange(log []byte, version uint64, id string) []byte {
	return append(append(binary.AppendUvarint(log, version), byte(len(id))), id...)
}

func cutChange(log []byte) (version uint64, id, rest []byte) {
	version, n := binary.Uvarint(log)
	if n <= 0 || n == len(log) || n+1+int(log[n]) > len(log) {
		procedure.Fail(fmt.Errorf("%w: a service's change log is truncated", procedure.ErrBadRow))
	}
	end := n + 1 + int(log[n])
	return version, log[n+1 : end], log[end:]
}

// readChangeLog returns the changes that have led to the given version, or nil if they are unknown.
func readChangeLog(rows procedure.Reader, service string, version uint64) (changes []*internalv1.ServiceChange) {
	log, _ := rows.Row(changeLogKey(service))
	for len(log) > 0 {
		created, id, rest := cutChange(log)
		changes, log = append(changes, &internalv1.ServiceChange{Version: created, Id: string(id)}), rest
	}
	if len(changes) == 0 || changes[len(changes)-1].GetVersion() != version {
		return nil
	}
	return changes
}

// readService returns what a gateway needs to update its copy of a service.
func readService(rows procedure.Rows, req *internalv1.ReadServiceRequest) (response *internalv1.ReadServiceResponse, ready bool, err error) {
	name := req.GetService()
	state := procedure.ReadRow[internalv1.ServiceState](rows, serviceKey(name))
	response = &internalv1.ReadServiceResponse{Version: state.GetVersion()}
	ready = req.KnownVersion == nil || req.GetKnownVersion() != state.GetVersion()
	if !ready || req.GetVersionOnly() {
		return response, ready, nil
	}

	changes := readChangeLog(rows, name, state.GetVersion())
	known := slices.IndexFunc(changes, func(c *internalv1.ServiceChange) bool { return c.GetVersion() == req.GetKnownVersion() })
	if known < 0 {
		response.Whole, response.Changes = true, changes
		for i := range listedInstances(rows, name, state) {
			response.Instances = append(response.Instances, i)
		}
		return response, true, nil
	}

	response.Changes = changes[known+1:]
	read := map[string]bool{"": true}
	for _, change := range response.GetChanges() {
		if id := change.GetId(); !read[id] {
			read[id] = true
			if i := asListed(readInstance(rows, name, id), name, id, state); i != nil {
				response.Instances = append(response.Instances, i)
			}
		}
	}
	return response, true, nil
}
