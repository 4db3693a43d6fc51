package config

import (
	"bytes"
	"cmp"
	"fmt"
	"unicode/utf8"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/config/document"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

func get(rows procedure.Rows, req *flotillav1.GetConfigRequest) (*flotillav1.GetConfigResponse, error) {
	state := readState(rows, req.GetName())
	answer := &flotillav1.GetConfigResponse{
		NewestVersion: state.GetNewest(), CurrentVersion: state.GetCurrent(), OldestVersion: state.GetOldest(),
		Rollout: state.GetRollout().GetRollout(), RolloutSeed: state.GetRollout().GetSeed(), SchemaSerial: state.GetSchemaSerial(),
	}
	if state.GetFormer() >= state.GetOldest() {
		answer.FormerVersion = state.GetFormer()
	}
	if state.GetSchemaSerial() != 0 {
		schema, _ := rows.Row(schemaKey(req.GetName()))
		answer.Schema = string(schema)
	}
	read := readDocument
	if req.GetWithoutBody() {
		read = readInfo
	}
	answer.Document = read(rows, req.GetName(), cmp.Or(req.GetVersion(), state.GetCurrent()))
	return answer, nil
}

// FetchBytesMax limits the total size of the documents in a response.
const FetchBytesMax = 4 << 20

// fetch returns the documents for which the caller should be served a different version than it already has. It reports the
// response as ready if there is at least one such document. Otherwise, the caller keeps waiting.
func fetch(rows procedure.Rows, req *flotillav1.FetchConfigsRequest) (answer *flotillav1.FetchConfigsResponse, ready bool, err error) {
	answer = &flotillav1.FetchConfigsResponse{}
	total := 0
	for i, name := range req.GetNames() {
		version, serial := Served(name, readState(rows, name), req.GetSubject(), req.GetLabels())
		if i < len(req.GetKnownSerials()) && req.GetKnownSerials()[i] == serial {
			continue
		}
		one := &flotillav1.ConfigDocument{Name: name}
		if version != 0 {
			one = readDocument(rows, name, version)
		}
		if total += len(one.GetBody()) + len(one.GetJson()); total > FetchBytesMax && len(answer.GetDocuments()) > 0 {
			return nil, false, refusal.TooLarge("fetched_bytes_max", total, FetchBytesMax, "request fewer documents at once")
		}
		one.Body, one.Json = InForm(one, req.GetForm())
		answer.Documents = append(answer.Documents, one)
	}
	return answer, len(answer.GetDocuments()) > 0, nil
}

// InForm returns the forms of a version that a client needs. The other form is nil.
func InForm(version *flotillav1.ConfigDocument, form flotillav1.ConfigForm) (body, json []byte) {
	switch {
	case form == flotillav1.ConfigForm_CONFIG_FORM_BODY:
		return version.GetBody(), nil
	case form == flotillav1.ConfigForm_CONFIG_FORM_JSON && len(version.GetJson()) > 0:
		return nil, version.GetJson()
	default:
		return version.GetBody(), version.GetJson()
	}
}

func list(rows procedure.Rows, req *flotillav1.ListConfigsRequest) (*flotillav1.ListConfigsResponse, error) {
	documents, more := procedure.ReadPage[internalv1.ConfigState](rows, stateRows, req, listMax)
	response := &flotillav1.ListConfigsResponse{More: more}
	for _, d := range documents {
		response.Configs = append(response.Configs, &flotillav1.ConfigInfo{
			Name: d.Name, NewestVersion: d.Row.GetNewest(), CurrentVersion: d.Row.GetCurrent(), Rollout: d.Row.GetRollout().GetRollout(),
		})
	}
	return response, nil
}

func history(rows procedure.Rows, req *flotillav1.ListConfigVersionsRequest) (*flotillav1.ListConfigVersionsResponse, error) {
	response := &flotillav1.ListConfigVersionsResponse{}
	state := readState(rows, req.GetName())
	next := state.GetNewest()
	if req.GetBefore() != 0 {
		next = min(next, req.GetBefore()-1)
	}
	for gaps := procedure.Gaps(state.GetGaps()); next > 0 && next >= state.GetOldest(); next = gaps.Back(next-1, 0) {
		info := readInfo(rows, req.GetName(), next)
		if info == nil { // this version was discarded by a rewind
			continue
		}
		if len(response.GetVersions()) == cmp.Or(int(req.GetLimit()), historyDefault) {
			response.More = true
			break
		}
		response.Versions = append(response.Versions, info)
	}
	return response, nil
}

// diffStepBytes determines the CPU cost that a diff reports to Rows.Spend. The cost is one step per line, plus one step for
// every diffStepBytes bytes.
const diffStepBytes = 1 << 10

func compare(rows procedure.Rows, req *flotillav1.DiffConfigRequest) (*flotillav1.DiffConfigResponse, error) {
	state := readState(rows, req.GetName())
	answer := &flotillav1.DiffConfigResponse{To: cmp.Or(req.GetTo(), state.GetNewest())}
	answer.From = cmp.Or(req.GetFrom(), max(answer.GetTo(), 1)-1)
	for req.GetFrom() == 0 && answer.GetFrom() > state.GetOldest() && answer.GetFrom() < state.GetNewest() && readInfo(rows, req.GetName(), answer.GetFrom()) == nil {
		answer.From = procedure.Gaps(state.GetGaps()).Back(answer.GetFrom()-1, 0) // skip the versions that a rewind or restore discarded
	}
	if req.GetFrom() == 0 && procedure.Gaps(state.GetGaps()).Back(answer.GetFrom(), 0) == 0 {
		answer.From = 0 // the document was created after a restore
	}
	var bodies [2][]byte
	for i, version := range []uint64{answer.GetFrom(), answer.GetTo()} {
		if version == 0 && i == 0 { // the first version is compared with an empty document
			continue
		}
		found := readDocument(rows, req.GetName(), version)
		if found == nil {
			return nil, ErrNotFound
		}
		bodies[i] = found.GetBody()
		rows.Spend(bytes.Count(bodies[i], []byte("\n")) + len(bodies[i])/diffStepBytes)
	}
	answer.Diff = document.Diff(fmt.Sprintf("%s version %d", req.GetName(), answer.GetFrom()), bodies[0], fmt.Sprintf("%s version %d", req.GetName(), answer.GetTo()), bodies[1])
	if !utf8.ValidString(answer.GetDiff()) {
		answer.Diff = "The bodies differ, and are not text.\n"
	}
	return answer, nil
}
