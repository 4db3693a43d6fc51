package catalog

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

// record is a record's message and the revision at which it was written.
type record[M proto.Message] struct {
	message  M
	revision uint64 // 0 when it does not exist
}

func (r record[M]) exists() bool { return r.revision != 0 }

// read performs a linearizable read of one record.
func read[M proto.Message](ctx context.Context, st *store, key string, into M) (record[M], error) {
	return readAs(ctx, st, shards.Linearizable, key, into)
}

// readExisting reads one record like read, or returns missing if there is none.
func readExisting[M proto.Message](ctx context.Context, st *store, key string, into M, missing error) (record[M], error) {
	r, err := read(ctx, st, key, into)
	if err == nil && !r.exists() {
		err = missing
	}
	return r, err
}

// errBehind means that a serializable read cannot be trusted: the replica lacks the record, or is behind the
// directory.
var errBehind = errors.New("the replica may be behind")

// readAs reads one record with the given consistency. A serializable read can return errBehind.
func readAs[M proto.Message](ctx context.Context, st *store, as shards.Consistency, key string, into M) (record[M], error) {
	r := record[M]{message: into}
	known := st.directory.known()
	response, err := queryAs[*flotillav1.GetResponse](ctx, st, as, tenancy.SystemNamespace, &flotillav1.GetRequest{Key: []byte(key)})
	if err == nil && as == shards.Serializable && (response.GetKv() == nil || response.GetRevision() < known) {
		err = errBehind
	}
	if err == nil && response.GetKv() != nil {
		r.revision = response.GetKv().GetModRevision()
		err = proto.Unmarshal(response.GetKv().GetValue(), into)
	}
	if err != nil {
		return r, fmt.Errorf("read %s from the catalog: %w", kindOf(key), err)
	}
	return r, nil
}

// pageMax is the page size of listings.
const pageMax = 1000

// span is a range of the records under a prefix.
type span struct {
	prefix string
	after  string // exclusive lower bound
	limit  uint64 // 0 means no limit
	// revision is the revision to read at, or 0 for the latest.
	revision uint64
	// before is an optional exclusive upper bound.
	before string
	// newestFirst lists in descending order.
	newestFirst bool
	// in is the namespace; 0 is the system namespace.
	in tenancy.NamespaceID
}

func (s span) keys() *flotillav1.KeyRange {
	keys := &flotillav1.KeyRange{Prefix: []byte(s.prefix)}
	if s.after != "" {
		keys.Start = []byte(s.prefix + s.after + "\x00")
	}
	if s.before != "" {
		keys.End = []byte(s.prefix + s.before)
	}
	return keys
}

// list visits the records of a span in the order of their keys, all as of one
// revision, and returns whether there are more.
func (st *store) list(ctx context.Context, s span, visit func(name string, kv *flotillav1.KeyValue) error) (more bool, err error) {
	request := &flotillav1.RangeRequest{Keys: s.keys(), Revision: s.revision, Descending: s.newestFirst}
	for visited := uint64(0); ; {
		request.Limit = pageMax
		if s.limit != 0 {
			request.Limit = min(pageMax, s.limit-visited)
		}
		page, err := queryIn[*flotillav1.RangeResponse](ctx, st, cmp.Or(s.in, tenancy.SystemNamespace), request)
		if err != nil {
			return false, fmt.Errorf("list %s of the catalog: %w", kindOf(s.prefix), err)
		}
		for _, kv := range page.GetKvs() {
			if err := visit(string(kv.GetKey()[len(s.prefix):]), kv); err != nil {
				return false, err
			}
		}
		visited += uint64(len(page.GetKvs()))
		if !page.GetMore() || visited == s.limit {
			return page.GetMore(), nil
		}
		request.Revision = page.GetReadRevision()
		if s.newestFirst {
			request.Keys.End = page.GetNextKey()
		} else {
			request.Keys.Start = page.GetNextKey()
		}
	}
}

// pointer is a pointer to a message of type R.
type pointer[R any] interface {
	*R
	proto.Message
}

// listAs is list for records that all have the same type of message.
func listAs[R any, M pointer[R]](ctx context.Context, st *store, s span, visit func(name string, r record[M]) error) (more bool, err error) {
	return st.list(ctx, s, func(name string, kv *flotillav1.KeyValue) error {
		message, err := decode(kindOf(s.prefix), kv.GetValue(), M(new(R)))
		if err != nil {
			return err
		}
		return visit(name, record[M]{message, kv.GetModRevision()})
	})
}

// names lists the names in a span.
func (st *store) names(ctx context.Context, s span) (list []string, err error) {
	_, err = st.list(ctx, s, func(name string, _ *flotillav1.KeyValue) error {
		list = append(list, name)
		return nil
	})
	return list, err
}

// queryIn performs a linearizable read in one of the platform's namespaces.
func queryIn[A proto.Message](ctx context.Context, st *store, ns tenancy.NamespaceID, request proto.Message) (A, error) {
	return queryAs[A](ctx, st, shards.Linearizable, ns, request)
}

func queryAs[A proto.Message](ctx context.Context, st *store, as shards.Consistency, ns tenancy.NamespaceID, request proto.Message) (A, error) {
	return responseAs[A](st.host.Query(ctx, shards.SystemShard, ns, as, request))
}

// responseAs asserts the type of a Host response.
func responseAs[A proto.Message](response proto.Message, err error) (A, error) {
	typed, ok := response.(A)
	if err == nil && !ok {
		err = fmt.Errorf("unexpected response type %T, expected %T", response, typed)
	}
	return typed, err
}

// decode unmarshals a stored record.
func decode[M proto.Message](kind string, value []byte, into M) (M, error) {
	if err := proto.Unmarshal(value, into); err != nil {
		return into, fmt.Errorf("decode a record (%s): %w", kind, err)
	}
	return into, nil
}

// get reads a key of the system namespace without decoding its value.
func (st *store) get(ctx context.Context, key string) (*flotillav1.GetResponse, error) {
	return queryIn[*flotillav1.GetResponse](ctx, st, tenancy.SystemNamespace, &flotillav1.GetRequest{Key: []byte(key)})
}

// Every read costs a ReadIndex round, so code that visits many tenants batches its reads in transactions.

const (
	// readsAtOnce limits the reads in one transaction.
	readsAtOnce = 500
	// firstRecords is how many records of each span the batched read fetches.
	firstRecords = 16
)

// readAll runs reads in batches, and visits the responses in order.
func (st *store) readAll(
	ctx context.Context, in tenancy.NamespaceID, reads []*flotillav1.TxnOperation, visit func(i int, response *flotillav1.TxnOperationResponse) error,
) error {
	for done, atOnce := 0, readsAtOnce; done < len(reads); {
		part := reads[done:min(done+atOnce, len(reads))]
		txn, err := queryIn[*flotillav1.TxnResponse](ctx, st, in, &flotillav1.TxnRequest{Success: part})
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

// readEach reads the record at keyOf for each item. A missing record has an empty message.
func readEach[R any, M pointer[R], T any](ctx context.Context, st *store, of []T, keyOf func(T) string) ([]record[M], error) {
	return readEachAt[R, M](ctx, st, 0, of, keyOf)
}

// readEachAt is readEach as of a revision; 0 is the newest.
func readEachAt[R any, M pointer[R], T any](ctx context.Context, st *store, revision uint64, of []T, keyOf func(T) string) ([]record[M], error) {
	return readEachIn[R, M](ctx, st, tenancy.SystemNamespace, revision, of, keyOf)
}

// readEachIn is readEachAt in one of the platform's namespaces.
func readEachIn[R any, M pointer[R], T any](
	ctx context.Context, st *store, in tenancy.NamespaceID, revision uint64, of []T, keyOf func(T) string,
) ([]record[M], error) {
	reads, records := make([]*flotillav1.TxnOperation, len(of)), make([]record[M], len(of))
	for i := range of {
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(keyOf(of[i])), Revision: revision}}}
	}
	return records, st.readAll(ctx, in, reads, func(i int, response *flotillav1.TxnOperationResponse) (err error) {
		kv := response.GetGet().GetKv()
		records[i].revision = kv.GetModRevision()
		records[i].message, err = decode(kindOf(string(kv.GetKey())), kv.GetValue(), M(new(R)))
		return err
	})
}

// listEach visits the records of several spans in order. Each span's limit must be 0 or greater than firstRecords.
func (st *store) listEach(ctx context.Context, in tenancy.NamespaceID, spans []span, visit func(i int, name string, kv *flotillav1.KeyValue) error) error {
	reads := make([]*flotillav1.TxnOperation, len(spans))
	for i, s := range spans {
		first := &flotillav1.RangeRequest{Keys: s.keys(), Revision: s.revision, Limit: firstRecords}
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Range{Range: first}}
	}
	return st.readAll(ctx, in, reads, func(i int, response *flotillav1.TxnOperationResponse) error {
		rest := spans[i]
		for _, kv := range response.GetRange().GetKvs() {
			rest.after = string(kv.GetKey()[len(rest.prefix):])
			if err := visit(i, rest.after, kv); err != nil {
				return err
			}
		}
		if !response.GetRange().GetMore() {
			return nil
		}
		if rest.limit != 0 {
			rest.limit -= uint64(len(response.GetRange().GetKvs()))
		}
		_, err := st.list(ctx, rest, func(name string, kv *flotillav1.KeyValue) error { return visit(i, name, kv) })
		return err
	})
}
