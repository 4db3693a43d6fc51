package config

import (
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// LevelReadServed is the feature level from which gateways can keep copies of documents.
const LevelReadServed = 13

func declareReadServed(number uint8) procedure.Declaration[*internalv1.ReadServedRequest] {
	return procedure.Declaration[*internalv1.ReadServedRequest]{
		Number: number, Level: LevelReadServed, Access: fetched[*internalv1.ReadServedRequest],
		Check: func(req *internalv1.ReadServedRequest) error {
			return checkFetch(&flotillav1.FetchConfigsRequest{Names: req.GetNames()})
		},
	}
}

// readServed returns what a gateway needs to serve some documents to any client.
func readServed(rows procedure.Rows, req *internalv1.ReadServedRequest) (response *internalv1.ReadServedResponse, ready bool, err error) {
	response = &internalv1.ReadServedResponse{}
	total, full := 0, req.GetStatesOnly()
	for i, name := range req.GetNames() {
		all := readState(rows, name)
		state := &internalv1.ConfigState{Current: all.GetCurrent(), CurrentSerial: all.GetCurrentSerial(), Rollout: all.GetRollout()}
		response.States = append(response.States, state)
		ready = ready || i >= len(req.GetKnownStates()) || !proto.Equal(state, req.GetKnownStates()[i])
		for _, v := range []struct{ number, serial uint64 }{
			{state.GetCurrent(), state.GetCurrentSerial()}, {state.GetRollout().GetRollout().GetVersion(), state.GetRollout().GetSerial()},
		} {
			if v.number == 0 || full || slices.Contains(req.GetKnownSerials(), v.serial) {
				continue
			}
			one := readDocument(rows, name, v.number)
			total += len(one.GetBody()) + len(one.GetJson())
			if full = total > FetchBytesMax && len(response.GetDocuments()) > 0; !full {
				response.Documents = append(response.Documents, one)
			}
		}
	}
	return response, ready, nil
}
