package rest

import (
	"encoding/base64"
	"strconv"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// keys returns the range given by prefix, start and end.
func (p *params) keys() *flotillav1.KeyRange {
	return &flotillav1.KeyRange{Prefix: []byte(p.Get("prefix")), Start: []byte(p.Get("start")), End: []byte(p.Get("end"))}
}

// cursorOf encodes where a list continues, in characters safe for shells and URLs. The next key usually
// ends in a zero byte, which shells drop. The cursor includes the other parameters, so clients need not
// repeat them.
func cursorOf(request *flotillav1.RangeRequest, response *flotillav1.RangeResponse) (string, error) {
	if !response.GetMore() {
		return "", nil
	}
	encoded, err := proto.Marshal(&flotillav1.RangeRequest{
		Keys:     &flotillav1.KeyRange{Prefix: request.GetKeys().GetPrefix(), Start: response.GetNextKey(), End: request.GetKeys().GetEnd()},
		Revision: response.GetReadRevision(), KeysOnly: request.GetKeysOnly(),
	})
	return base64.RawURLEncoding.EncodeToString(encoded), err
}

// applyCursor makes a request continue from its cursor.
func applyCursor(request *flotillav1.RangeRequest, query *params) error {
	if !query.Has("cursor") {
		return nil
	}
	bad := &mvcc.InvalidError{Field: "cursor", Message: "is invalid: send the complete cursor from the previous page, or omit it to start over"}
	encoded, err := base64.RawURLEncoding.DecodeString(query.Get("cursor"))
	from := &flotillav1.RangeRequest{}
	if err != nil || proto.Unmarshal(encoded, from) != nil || from.GetRevision() == 0 || len(from.GetKeys().GetStart()) == 0 {
		return bad
	}
	for _, same := range []struct{ name, of string }{
		{"prefix", string(from.GetKeys().GetPrefix())},
		{"end", string(from.GetKeys().GetEnd())},
		{"revision", strconv.FormatUint(from.GetRevision(), 10)},
	} {
		if query.Has(same.name) && query.Get(same.name) != same.of {
			return &mvcc.InvalidError{Field: "cursor", Message: "belongs to a list with a different " + same.name + ": omit " + same.name + " or the cursor"}
		}
	}
	request.Keys, request.Revision = from.GetKeys(), from.GetRevision()
	if !query.Has("keys_only") {
		request.KeysOnly = from.GetKeysOnly()
	}
	return nil
}
