package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Record is a record's message and the revision at which it was written.
type Record[M proto.Message] struct {
	Message  M
	Revision uint64 // 0 when it does not exist
}

// Exists reports whether the record was found.
func (r Record[M]) Exists() bool { return r.Revision != 0 }

// Read performs a linearizable read of one record.
func Read[M proto.Message](ctx context.Context, st *Store, key string, into M) (Record[M], error) {
	return ReadAs(ctx, st, shards.Linearizable, key, into)
}

// ReadExisting reads one record like read, or returns missing if there is none.
func ReadExisting[M proto.Message](ctx context.Context, st *Store, key string, into M, missing error) (Record[M], error) {
	r, err := Read(ctx, st, key, into)
	if err == nil && !r.Exists() {
		err = missing
	}
	return r, err
}

// errBehind means that a serializable read cannot be trusted: the replica lacks the record, or is behind the
// directory.
var errBehind = errors.New("the replica may be behind")

// ReadAs reads one record with the given consistency. A serializable read can return errBehind.
func ReadAs[M proto.Message](ctx context.Context, st *Store, as shards.Consistency, key string, into M) (Record[M], error) {
	r := Record[M]{Message: into}
	known := st.known()
	response, err := QueryAs[*flotillav1.GetResponse](ctx, st, as, tenancy.SystemNamespace, &flotillav1.GetRequest{Key: []byte(key)})
	if err == nil && as == shards.Serializable && (response.GetKv() == nil || response.GetRevision() < known) {
		err = errBehind
	}
	if err == nil && response.GetKv() != nil {
		r.Revision = response.GetKv().GetModRevision()
		err = proto.Unmarshal(response.GetKv().GetValue(), into)
	}
	if err != nil {
		return r, fmt.Errorf("read %s from the catalog: %w", KindOf(key), err)
	}
	return r, nil
}

// PageMax is the page size of listings.
const PageMax = 1000

// Span is a range of the records under a prefix.
type Span struct {
	Prefix string
	After  string // exclusive lower bound
	Limit  uint64 // 0 means no limit
	// Revision is the revision to read at, or 0 for the latest.
	Revision uint64
	// Before is an optional exclusive upper bound.
	Before string
	// NewestFirst lists in descending order.
	NewestFirst bool
	// In is the namespace; 0 is the system namespace.
	In tenancy.NamespaceID
}

// Keys returns the span's key range.
func (s Span) Keys() *flotillav1.KeyRange {
	keys := &flotillav1.KeyRange{Prefix: []byte(s.Prefix)}
	if s.After != "" {
		keys.Start = []byte(s.Prefix + s.After + "\x00")
	}
	if s.Before != "" {
		keys.End = []byte(s.Prefix + s.Before)
	}
	return keys
}

// List visits the records of a span in the order of their keys, all as of one
// revision, and returns whether there are more.
func (st *Store) List(ctx context.Context, s Span, visit func(name string, kv *flotillav1.KeyValue) error) (more bool, err error) {
	request := &flotillav1.RangeRequest{Keys: s.Keys(), Revision: s.Revision, Descending: s.NewestFirst}
	for visited := uint64(0); ; {
		request.Limit = PageMax
		if s.Limit != 0 {
			request.Limit = min(PageMax, s.Limit-visited)
		}
		page, err := QueryIn[*flotillav1.RangeResponse](ctx, st, cmp.Or(s.In, tenancy.SystemNamespace), request)
		if err != nil {
			return false, fmt.Errorf("list %s of the catalog: %w", KindOf(s.Prefix), err)
		}
		for _, kv := range page.GetKvs() {
			if err := visit(string(kv.GetKey()[len(s.Prefix):]), kv); err != nil {
				return false, err
			}
		}
		visited += uint64(len(page.GetKvs()))
		if !page.GetMore() || visited == s.Limit {
			return page.GetMore(), nil
		}
		request.Revision = page.GetReadRevision()
		if s.NewestFirst {
			request.Keys.End = page.GetNextKey()
		} else {
			request.Keys.Start = page.GetNextKey()
		}
	}
}

// Pointer is a pointer to a message of type R.
type Pointer[R any] interface {
	*R
	proto.Message
}

// ListAs is list for records that all have the same type of message.
func ListAs[R any, M Pointer[R]](ctx context.Context, st *Store, s Span, visit func(name string, r Record[M]) error) (more bool, err error) {
	return st.List(ctx, s, func(name string, kv *flotillav1.KeyValue) error {
		message, err := Decode(KindOf(s.Prefix), kv.GetValue(), M(new(R)))
		if err != nil {
			return err
		}
		return visit(name, Record[M]{message, kv.GetModRevision()})
	})
}

// Names lists the names in a span.
func (st *Store) Names(ctx context.Context, s Span) (list []string, err error) {
	_, err = st.List(ctx, s, func(name string, _ *flotillav1.KeyValue) error {
		list = append(list, name)
		return nil
	})
	return list, err
}

// QueryIn performs a linearizable read in one of the platform's namespaces.
func QueryIn[A proto.Message](ctx context.Context, st *Store, ns tenancy.NamespaceID, request proto.Message) (A, error) {
	return QueryAs[A](ctx, st, shards.Linearizable, ns, request)
}

// QueryAs is QueryIn with the given consistency.
func QueryAs[A proto.Message](ctx context.Context, st *Store, as shards.Consistency, ns tenancy.NamespaceID, request proto.Message) (A, error) {
	return ResponseAs[A](st.host.Query(ctx, shards.SystemShard, ns, as, request))
}

// ResponseAs asserts the type of a Host response.
func ResponseAs[A proto.Message](response proto.Message, err error) (A, error) {
	typed, ok := response.(A)
	if err == nil && !ok {
		err = fmt.Errorf("unexpected response type %T, expected %T", response, typed)
	}
	return typed, err
}

// Decode unmarshals a stored record.
func Decode[M proto.Message](kind string, value []byte, into M) (M, error) {
	if err := proto.Unmarshal(value, into); err != nil {
		return into, fmt.Errorf("decode a record (%s): %w", kind, err)
	}
	return into, nil
}

// Get reads a key of the system namespace without decoding its value.
func (st *Store) Get(ctx context.Context, key string) (*flotillav1.GetResponse, error) {
	return QueryIn[*flotillav1.GetResponse](ctx, st, tenancy.SystemNamespace, &flotillav1.GetRequest{Key: []byte(key)})
}

// Every read costs a ReadIndex round, so code that visits many tenants batches its reads in transactions.

const (
	// readsAtOnce limits the reads in one transaction.
	readsAtOnce = 500
	// firstRecords is how many records of each span the batched read fetches.
	firstRecords = 16
)

// ReadAll runs reads in batches, and visits the responses in order.
func (st *Store) ReadAll(
	ctx context.Context, in tenancy.NamespaceID, reads []*flotillav1.TxnOperation, visit func(i int, response *flotillav1.TxnOperationResponse) error,
) error {
	for done, atOnce := 0, readsAtOnce; done < len(reads); {
		part := reads[done:min(done+atOnce, len(reads))]
		txn, err := QueryIn[*flotillav1.TxnResponse](ctx, st, in, &flotillav1.TxnRequest{Success: part})
		if _, large := errors.AsType[*mvcc.TooLargeError](err); large && len(part) > 1 {
			atOnce = len(part) / 2
			continue
		}
		if err != nil {
			return fmt.Errorf("read a batch of catalog records: %w", err)
		}
		for i, response := range txn.GetResponses() {
			if err := visit(done+i, response); err != nil {
				return err
			}
		}
		done += len(part)
	}
	return nil
}

// ReadEach reads the record at keyOf for each item. A missing record has an empty message.
func ReadEach[R any, M Pointer[R], T any](ctx context.Context, st *Store, of []T, keyOf func(T) string) ([]Record[M], error) {
	return ReadEachAt[R, M](ctx, st, 0, of, keyOf)
}

// ReadEachAt is ReadEach as of a revision; 0 is the newest.
func ReadEachAt[R any, M Pointer[R], T any](ctx context.Context, st *Store, revision uint64, of []T, keyOf func(T) string) ([]Record[M], error) {
	return ReadEachIn[R, M](ctx, st, tenancy.SystemNamespace, revision, of, keyOf)
}

// ReadEachIn is ReadEachAt in one of the platform's namespaces.
func ReadEachIn[R any, M Pointer[R], T any](
	ctx context.Context, st *Store, in tenancy.NamespaceID, revision uint64, of []T, keyOf func(T) string,
) ([]Record[M], error) {
	reads, records := make([]*flotillav1.TxnOperation, len(of)), make([]Record[M], len(of))
	for i := range of {
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(keyOf(of[i])), Revision: revision}}}
	}
	return records, st.ReadAll(ctx, in, reads, func(i int, response *flotillav1.TxnOperationResponse) (err error) {
		kv := response.GetGet().GetKv()
		records[i].Revision = kv.GetModRevision()
		records[i].Message, err = Decode(KindOf(string(kv.GetKey())), kv.GetValue(), M(new(R)))
		return err
	})
}

// ListEach visits the records of several spans in order. Each span's limit must be 0 or greater than firstRecords.
func (st *Store) ListEach(ctx context.Context, in tenancy.NamespaceID, spans []Span, visit func(i int, name string, kv *flotillav1.KeyValue) error) error {
	reads := make([]*flotillav1.TxnOperation, len(spans))
	for i, s := range spans {
		first := &flotillav1.RangeRequest{Keys: s.Keys(), Revision: s.Revision, Limit: firstRecords}
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Range{Range: first}}
	}
	return st.ReadAll(ctx, in, reads, func(i int, response *flotillav1.TxnOperationResponse) error {
		rest := spans[i]
		for _, kv := range response.GetRange().GetKvs() {
			rest.After = string(kv.GetKey()[len(rest.Prefix):])
			if err := visit(i, rest.After, kv); err != nil {
				return err
			}
		}
		if !response.GetRange().GetMore() {
			return nil
		}
		if rest.Limit != 0 {
			rest.Limit -= uint64(len(response.GetRange().GetKvs()))
		}
		_, err := st.List(ctx, rest, func(name string, kv *flotillav1.KeyValue) error { return visit(i, name, kv) })
		return err
	})
}
