package config

import (
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 5

const (
	publishes = tenancy.ActionConfigPublish
	reads     = tenancy.ActionConfigRead
)

// Procedure returns the configuration procedure for the state machine.
func Procedure() *procedure.Procedure {
	publishing := declare(1, publishes, checkPublish)
	publishing.Fill, publishing.Ask, publishing.Preflight = fill, askSchema, preflightPublish
	rollingBack := declare(2, publishes, checkRollback)
	rollingBack.Fill, rollingBack.Ask, rollingBack.Preflight, rollingBack.Reveals = fillRollback, askVersion, preflightRollback, revealedVersion
	rollingOut := declare(3, publishes, checkSetRollout)
	publishing.LevelOf, rollingOut.LevelOf = levelOfCondition, levelOfCondition
	return &procedure.Procedure{
		ID:     ID,
		IsMark: func(key []byte) bool { return len(key) == 1 && key[0] == deletedRow },
		Rewind: &procedure.Rewind{Issued: issued, Reconcile: reconcile, First: []byte{deletedRow}},
		Ops: []*procedure.Op{
			procedure.Write(publishing, publish),
			procedure.Write(rollingBack, rollback),
			procedure.Write(rollingOut, setRollout),
			procedure.Write(declare(4, publishes, checkEndRollout).FreeingSpace(), endRollout),
			procedure.Write(declare(5, publishes, checkNamed[*flotillav1.DeleteConfigRequest]).FreeingSpace(), remove),
			procedure.Read(declare(6, reads, checkNamed[*flotillav1.GetConfigRequest]), get),
			procedure.Wait(procedure.Declaration[*flotillav1.FetchConfigsRequest]{
				Number: 7, Check: checkFetch, Access: fetched[*flotillav1.FetchConfigsRequest],
			}, awaited, fetch),
			procedure.Read(procedure.OfPage(8, reads, checkList), list),
			procedure.Read(declare(9, reads, checkHistory), history),
			procedure.Read(declare(10, reads, checkNamed[*flotillav1.DiffConfigRequest]), compare),
			procedure.Internal(procedure.Wait(declareReadServed(11), awaited, readServed)),
		},
	}
}

// replacing is implemented by the requests that create a version, and can thereby replace the rollout that is in progress.
type replacing interface {
	GetReplacesRollout() uint64
	GetPromote() bool
}

// keepsAudience reports whether a request replaces a rollout without promoting the new version or specifying a new rollout. The
// new version is then served to the same clients as the replaced rollout.
func keepsAudience(req replacing) bool {
	publishing, _ := req.(*flotillav1.PublishConfigRequest)
	return req.GetReplacesRollout() != 0 && !req.GetPromote() && publishing.GetRollout() == nil
}

// fetching is implemented by the requests that read several documents.
type fetching interface{ GetNames() []string }

// awaited returns the name of the signal that wakes a blocked fetch. This is the document's state key if the fetch is for one
// document, and otherwise the signal for a change to any document.
func awaited[R fetching](req R) []byte {
	if len(req.GetNames()) == 1 {
		return stateKey(req.GetNames()[0])
	}
	return changed
}

// named is implemented by the requests that refer to a single document by its name.
type named interface {
	proto.Message
	GetName() string
}

func declare[R named](number uint8, action tenancy.Action, check func(R) error) procedure.Declaration[R] {
	return procedure.OfOne(number, action, R.GetName, check)
}

func fetched[R fetching](req R) []procedure.Access {
	access := make([]procedure.Access, len(req.GetNames()))
	for i, name := range req.GetNames() {
		access[i] = procedure.On(reads, name)
	}
	return access
}
