package catalog

import (
	"context"
	"errors"
	"fmt"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A read takes a round between replicas, however little it reads. So whoever goes through many tenants reads in transactions.

const (
	// readsAtOnce is how many reads one transaction has.
	readsAtOnce = 500
	// firstRecords is how many records of each span are read with those of the others.
	firstRecords = 16
)

// readAll answers reads of a namespace of the platform, in their order.
func (c *Catalog) readAll(
	ctx context.Context, in tenancy.NamespaceID, reads []*flotillav1.TxnOperation, visit func(i int, answer *flotillav1.TxnOperationResponse) error,
) error {
	for done, atOnce := 0, readsAtOnce; done < len(reads); {
		part := reads[done:min(done+atOnce, len(reads))]
		txn, err := queryIn[*flotillav1.TxnResponse](ctx, c, in, &flotillav1.TxnRequest{Success: part})
		if _, large := errors.AsType[*mvcc.TooLargeError](err); large && len(part) > 1 {
			atOnce = len(part) / 2
			continue
		}
		if err != nil {
			return fmt.Errorf("read many records of the catalog: %w", err)
		}
		for i, answer := range txn.GetResponses() {
			if err := visit(done+i, answer); err != nil {
				return err
			}
		}
		done += len(part)
	}
	return nil
}

// readEach reads the records of a list of things, whose keys keyOf tells. The message of one that does not exist is empty.
func readEach[R any, M pointer[R], T any](ctx context.Context, c *Catalog, of []T, keyOf func(T) string) ([]record[M], error) {
	return readEachAt[R, M](ctx, c, 0, of, keyOf)
}

// readEachAt is readEach as of a revision; 0 is the newest.
func readEachAt[R any, M pointer[R], T any](ctx context.Context, c *Catalog, revision uint64, of []T, keyOf func(T) string) ([]record[M], error) {
	reads, records := make([]*flotillav1.TxnOperation, len(of)), make([]record[M], len(of))
	for i := range of {
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(keyOf(of[i])), Revision: revision}}}
	}
	return records, c.readAll(ctx, tenancy.SystemNamespace, reads, func(i int, answer *flotillav1.TxnOperationResponse) (err error) {
		kv := answer.GetGet().GetKv()
		records[i].revision = kv.GetModRevision()
		records[i].message, err = decode(kindOf(string(kv.GetKey())), kv.GetValue(), M(new(R)))
		return err
	})
}

// listEach visits the records of some spans of one namespace, span by span. Their limits are 0, or above firstRecords.
func (c *Catalog) listEach(ctx context.Context, in tenancy.NamespaceID, spans []span, visit func(i int, name string, kv *flotillav1.KeyValue) error) error {
	reads := make([]*flotillav1.TxnOperation, len(spans))
	for i, s := range spans {
		first := &flotillav1.RangeRequest{Keys: s.keys(), Revision: s.revision, Limit: firstRecords}
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Range{Range: first}}
	}
	return c.readAll(ctx, in, reads, func(i int, answer *flotillav1.TxnOperationResponse) error {
		rest := spans[i]
		for _, kv := range answer.GetRange().GetKvs() {
			rest.after = string(kv.GetKey()[len(rest.prefix):])
			if err := visit(i, rest.after, kv); err != nil {
				return err
			}
		}
		if !answer.GetRange().GetMore() {
			return nil
		}
		if rest.limit != 0 {
			rest.limit -= uint64(len(answer.GetRange().GetKvs()))
		}
		_, err := c.list(ctx, rest, func(name string, kv *flotillav1.KeyValue) error { return visit(i, name, kv) })
		return err
	})
}
