package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// record is a record's message and the revision at which it was written.
type record[M proto.Message] struct {
	message  M
	revision uint64 // 0 when it does not exist
}

func (r record[M]) exists() bool { return r.revision != 0 }

// read reads one record, current as of the call.
func read[M proto.Message](ctx context.Context, c *Catalog, key string, into M) (record[M], error) {
	return readAs(ctx, c, shards.Linearizable, key, into)
}

// readExisting reads one record like read, or returns missing if there is none.
func readExisting[M proto.Message](ctx context.Context, c *Catalog, key string, into M, missing error) (record[M], error) {
	r, err := read(ctx, c, key, into)
	if err == nil && !r.exists() {
		err = missing
	}
	return r, err
}

// errBehind says that a replica does not know a record, or less than is known here. What it
// knows not may be there by now.
var errBehind = errors.New("the replica may be behind")

// readAs reads one record. A serializable read fails where it could mislead: see errBehind.
func readAs[M proto.Message](ctx context.Context, c *Catalog, as shards.Consistency, key string, into M) (record[M], error) {
	r := record[M]{message: into}
	known := c.directory.known()
	response, err := queryAs[*flotillav1.GetResponse](ctx, c, as, tenancy.SystemNamespace, &flotillav1.GetRequest{Key: []byte(key)})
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

// pageMax is how many records are asked for at once.
const pageMax = 1000

// span is a part of the records under a prefix.
type span struct {
	prefix string
	after  string // no names up to this one
	limit  uint64 // the most to list; 0 is all
	// revision is the one to read at; 0 is the newest.
	revision uint64
	// before is where the span ends, if it is before the end of the prefix.
	before string
	// newestFirst is the other order, of names before `before`.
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
func (c *Catalog) list(ctx context.Context, s span, visit func(name string, kv *flotillav1.KeyValue) error) (more bool, err error) {
	request := &flotillav1.RangeRequest{Keys: s.keys(), Revision: s.revision, Descending: s.newestFirst}
	for visited := uint64(0); ; {
		request.Limit = pageMax
		if s.limit != 0 {
			request.Limit = min(pageMax, s.limit-visited)
		}
		page, err := queryIn[*flotillav1.RangeResponse](ctx, c, cmp.Or(s.in, tenancy.SystemNamespace), request)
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
func listAs[R any, M pointer[R]](ctx context.Context, c *Catalog, s span, visit func(name string, r record[M]) error) (more bool, err error) {
	return c.list(ctx, s, func(name string, kv *flotillav1.KeyValue) error {
		message, err := decode(kindOf(s.prefix), kv.GetValue(), M(new(R)))
		if err != nil {
			return err
		}
		return visit(name, record[M]{message, kv.GetModRevision()})
	})
}

// names lists the names in a span.
func (c *Catalog) names(ctx context.Context, s span) (list []string, err error) {
	_, err = c.list(ctx, s, func(name string, _ *flotillav1.KeyValue) error {
		list = append(list, name)
		return nil
	})
	return list, err
}

// queryIn reads a namespace of the platform, current as of the call.
func queryIn[A proto.Message](ctx context.Context, c *Catalog, ns tenancy.NamespaceID, request proto.Message) (A, error) {
	return queryAs[A](ctx, c, shards.Linearizable, ns, request)
}

func queryAs[A proto.Message](ctx context.Context, c *Catalog, as shards.Consistency, ns tenancy.NamespaceID, request proto.Message) (A, error) {
	return answerAs[A](c.host.Query(ctx, shards.SystemShard, ns, as, request))
}

// answerAs is an answer of the host, whose type is known.
func answerAs[A proto.Message](response proto.Message, err error) (A, error) {
	answer, ok := response.(A)
	if err == nil && !ok {
		err = fmt.Errorf("the answer is a %T, and not a %T", response, answer)
	}
	return answer, err
}

// decode reads a record out of a stored value.
func decode[M proto.Message](kind string, value []byte, into M) (M, error) {
	if err := proto.Unmarshal(value, into); err != nil {
		return into, fmt.Errorf("decode a record (%s): %w", kind, err)
	}
	return into, nil
}

// get reads a key of the system namespace without decoding its value.
func (c *Catalog) get(ctx context.Context, key string) (*flotillav1.GetResponse, error) {
	return queryIn[*flotillav1.GetResponse](ctx, c, tenancy.SystemNamespace, &flotillav1.GetRequest{Key: []byte(key)})
}

func (c *Catalog) nowMS() uint64 { return uint64(c.now().UnixMilli()) }
