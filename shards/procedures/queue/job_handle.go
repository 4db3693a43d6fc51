package queue

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A handle consists of a job's ID and a secret. Replicas cannot draw random numbers, so they derive the secret from a random key,
// which the gateway adds to the request that turns tracking on.
const (
	handlePrefix   = "job_"
	handleKeyBytes = 32
	secretBytes    = 16
)

func setsTracking(req *flotillav1.SetQueueRequest) bool {
	return req.GetSettings().GetJobRetention() != nil
}

func fillHandleKey(req *flotillav1.SetQueueRequest, with procedure.Filling) error {
	if setsTracking(req) && with.Random != nil {
		req.HandleKey = with.Random(handleKeyBytes)
	}
	return nil
}

// secretFor returns the secret of a new job. It depends on the time, because a fork of the namespace has the same key and IDs.
func (q *queue) secretFor(id uint64) []byte {
	input := append(make([]byte, 0, handleKeyBytes+16), q.GetHandleKey()...)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(input, id), q.tx.TimeMS()))
	return sum[:secretBytes]
}

// handle returns the job's handle, or "" if j is nil.
func (j *job) handle() string {
	if j == nil {
		return ""
	}
	raw := binary.BigEndian.AppendUint64(make([]byte, 0, 8+secretBytes), j.id)
	return handlePrefix + base64.RawURLEncoding.EncodeToString(append(raw, j.GetSecret()...))
}

func (j *job) hasHandle(handle string) bool {
	return subtle.ConstantTimeCompare([]byte(j.handle()), []byte(handle)) == 1
}

// idOfHandle returns the ID in a handle, or 0 if the handle is malformed.
func idOfHandle(handle string) uint64 {
	encoded, ok := strings.CutPrefix(handle, handlePrefix)
	if !ok || len(encoded) != base64.RawURLEncoding.EncodedLen(8+secretBytes) {
		return 0
	}
	raw, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || len(raw) != 8+secretBytes {
		return 0
	}
	return binary.BigEndian.Uint64(raw)
}

// duplicateOf returns the result of sending a duplicate. Deduplication IDs and unique keys can be guessed, so the result has the
// original's handle only if the sender has asked for the same work.
func (q *queue) duplicateOf(original uint64, m *flotillav1.NewMessage, tx procedure.Tx) *flotillav1.SendResult {
	result := &flotillav1.SendResult{Id: original, Duplicate: true}
	if !q.GetHasJobs() {
		return result
	}
	j := q.findJob(original)
	matches := func(body []byte) bool {
		return subtle.ConstantTimeCompare(j.GetContentHash(), q.contentHash(m, body)) == 1
	}
	// A job that was sent below feature level 13 has the hash of its exact body.
	if j != nil && (matches(m.GetBody()) || !predatesCanonicalBodies(tx) && matches(q.comparedBody(m, tx))) {
		result.Handle = j.handle()
	}
	return result
}

// comparedBody returns the form of a body in which duplicates are compared. Each language writes the same JSON value differently.
func (q *queue) comparedBody(m *flotillav1.NewMessage, tx procedure.Tx) []byte {
	if predatesCanonicalBodies(tx) {
		return m.GetBody()
	}
	q.rows.Charge(len(m.GetBody()) / canonicalBytesPerUnit)
	return canonicalJSON(m.GetBody())
}

// contentHash hashes a body with a message's group and attributes. It omits the trace context, which differs for every send.
func (q *queue) contentHash(m *flotillav1.NewMessage, body []byte) []byte {
	q.rows.Charge(jobUnits + len(m.GetAttributes())/attributesPerUnit)
	hash := sha256.New()
	add := func(part []byte) { // writing to a hash cannot fail
		_, _ = hash.Write(binary.AppendUvarint(nil, uint64(len(part))))
		_, _ = hash.Write(part)
	}
	add([]byte(m.GetGroup()))
	add(body)
	for _, name := range slices.Sorted(maps.Keys(m.GetAttributes())) {
		if name != "traceparent" && name != "tracestate" {
			add([]byte(name))
			add([]byte(m.GetAttributes()[name]))
		}
	}
	return hash.Sum(nil)[:secretBytes]
}

// sendRetries keeps handles from making the response of a batch too large to be stored for retries. Only the first handle is
// stored, and a retry reads the others from the jobs.
func sendRetries() procedure.Poll[*flotillav1.SendMessagesRequest, *flotillav1.SendMessagesResponse] {
	afterFirstHandle := func(response *flotillav1.SendMessagesResponse) int {
		if first := slices.IndexFunc(response.GetResults(), func(r *flotillav1.SendResult) bool { return r.GetHandle() != "" }); first >= 0 {
			return first + 1
		}
		return len(response.GetResults())
	}
	return procedure.Poll[*flotillav1.SendMessagesRequest, *flotillav1.SendMessagesResponse]{
		Await: func(*flotillav1.SendMessagesRequest, *flotillav1.SendMessagesResponse) proto.Message { return nil },
		Keep: func(response *flotillav1.SendMessagesResponse) *flotillav1.SendMessagesResponse {
			from := afterFirstHandle(response)
			if from == len(response.GetResults()) {
				return response
			}
			brief := slices.Clone(response.GetResults())
			for i, r := range brief[from:] {
				brief[from+i] = &flotillav1.SendResult{Id: r.GetId(), Duplicate: r.GetDuplicate(), Error: r.GetError(), Receipt: r.GetReceipt()}
			}
			return &flotillav1.SendMessagesResponse{Results: brief}
		},
		Recall: func(tx procedure.Tx, req *flotillav1.SendMessagesRequest, stored *flotillav1.SendMessagesResponse) (*flotillav1.SendMessagesResponse, error) {
			from, end := afterFirstHandle(stored), min(len(stored.GetResults()), len(req.GetMessages()))
			if from >= end {
				return stored, nil
			}
			q := openQueue(tx, req.GetQueue())
			for i := from; i < end; i++ {
				if r := stored.GetResults()[i]; r.GetDuplicate() {
					r.Handle = q.duplicateOf(r.GetId(), req.GetMessages()[i], tx).GetHandle()
				} else {
					r.Handle = q.findJob(r.GetId()).handle()
				}
			}
			return stored, nil
		},
	}
}
