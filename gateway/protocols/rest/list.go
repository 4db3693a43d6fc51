package rest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"runtime"
	"strconv"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// errListChanged means that the list's revision does not match If-Match.
var errListChanged = &refusal.Error{
	Reason: flotillav1.Reason_REASON_REVISION_MISMATCH, Code: codes.Aborted, HTTPStatus: http.StatusPreconditionFailed,
	Message: "the list matches none of these ETags", Advice: "omit If-Match, or use the revision parameter",
}

// keyList is the response to a list. Revisions are strings, because JSON numbers lose precision above 2^53.
type keyList struct {
	Revision   string    `json:"revision" doc:"The revision at which the list was read."`
	Keys       []listKey `json:"keys" doc:"The keys, in byte order."`
	More       bool      `json:"more,omitempty" doc:"More keys follow: repeat the request with the cursor."`
	Cursor     string    `json:"cursor,omitempty" doc:"Continues the list at the same revision."`
	Next       string    `json:"next,omitempty" doc:"Also continues the list: pass it as start, with revision."`
	NextBase64 []byte    `json:"next_base64,omitempty" doc:"Replaces next if that is not UTF-8."`
}

// listKey is one key. Data that is not valid UTF-8 uses the base64 fields.
type listKey struct {
	Key            string `json:"key,omitempty" doc:"The key, if it is UTF-8."`
	KeyBase64      []byte `json:"key_base64,omitempty" doc:"The key, if it is not UTF-8."`
	Value          string `json:"value,omitempty" doc:"The value, if it is UTF-8 and not empty."`
	ValueBase64    []byte `json:"value_base64,omitempty" doc:"The value, if it is not UTF-8."`
	CreateRevision string `json:"create_revision" doc:"The revision at which the key was created."`
	ModRevision    string `json:"mod_revision" doc:"The revision of this version."`
	Version        string `json:"version" doc:"The number of writes since the key was created."`
}

// list serves GET /v1/kv?prefix=&start=&end=&limit=&revision=&keys_only=&serializable=&cursor=.
func (h *Handler) list(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	request := &flotillav1.RangeRequest{
		Namespace: t.namespace, Keys: query.keys(), Limit: cmp.Or(query.uint("limit"), listKeysDefault), Revision: query.uint("revision"),
		KeysOnly: query.bool("keys_only"), Serializable: query.bool("serializable"),
	}
	if query.err != nil {
		return query.err
	}
	if err := applyCursor(request, query); err != nil {
		return err
	}
	response, err := route.Do[*flotillav1.RangeResponse](r.Context(), h.exec, request)
	if err != nil {
		return err
	}
	setRevision(w, response.GetRevision())
	if ended, err := notModified(w, r, response.GetReadRevision(), errListChanged); ended || err != nil {
		return err
	}
	intercept.HoldOf(r.Context()).Copies(intercept.CopiesOfJSON)
	if err := intercept.ReserveResponse(r.Context(), proto.Size(response)); err != nil {
		return err
	}
	list := keyList{Revision: strconv.FormatUint(response.GetReadRevision(), 10), More: response.GetMore()}
	list.Next, list.NextBase64 = text(response.GetNextKey())
	if list.Cursor, err = cursorOf(request, response); err != nil {
		return err
	}
	encoded, err := encodeKeyList(list, response.GetKvs(), runtime.Gosched)
	if err == nil {
		writeEncodedJSON(w, encoded)
	}
	return err
}

// listSliceBytes is an amount of JSON that takes less than a millisecond to encode.
const listSliceBytes = 32 << 10

// encodeKeyList encodes a list with the given keys, and calls pause after about every listSliceBytes.
func encodeKeyList(list keyList, kvs []*flotillav1.KeyValue, pause func()) ([]byte, error) {
	list.Keys = []listKey{}
	empty, err := json.Marshal(list)
	if err != nil {
		return nil, err
	}
	keysAt := bytes.IndexByte(empty, ']') // only the revision precedes the keys
	var out bytes.Buffer
	out.Write(empty[:keysAt])
	encoder, pauseAt := json.NewEncoder(&out), listSliceBytes
	for i, kv := range kvs {
		if i > 0 {
			out.WriteByte(',')
		}
		if err := encoder.Encode(listKeyOf(kv)); err != nil {
			return nil, err
		}
		out.Truncate(out.Len() - 1) // Encode appends a newline
		if out.Len() >= pauseAt {
			pause()
			pauseAt = out.Len() + listSliceBytes
		}
	}
	out.Write(empty[keysAt:])
	return out.Bytes(), nil
}

func listKeyOf(kv *flotillav1.KeyValue) listKey {
	k := listKey{
		CreateRevision: strconv.FormatUint(kv.GetCreateRevision(), 10),
		ModRevision:    strconv.FormatUint(kv.GetModRevision(), 10),
		Version:        strconv.FormatUint(kv.GetVersion(), 10),
	}
	k.Key, k.KeyBase64 = text(kv.GetKey())
	k.Value, k.ValueBase64 = text(kv.GetValue())
	return k
}

// text returns b as a string if it is valid UTF-8, and otherwise as bytes.
func text(b []byte) (valid string, other []byte) {
	if utf8.Valid(b) {
		return string(b), nil
	}
	return "", b
}
