package etcd

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// isFromKey reports whether a range end means "no upper bound".
func isFromKey(end []byte) bool { return len(end) == 1 && end[0] == 0 }

// keyRange converts the etcd range [key, end). An end of "\x00" means no upper bound. Otherwise, the range is empty unless end
// is after key.
func keyRange(key, end []byte) *flotillav1.KeyRange {
	switch {
	case isFromKey(end):
		return &flotillav1.KeyRange{Start: key}
	case bytes.Compare(key, end) > 0:
		return &flotillav1.KeyRange{Start: key, End: key}
	}
	return &flotillav1.KeyRange{Start: key, End: end}
}

// oneOrRange is like keyRange, but an empty end selects a single key.
func oneOrRange(key, end []byte) *flotillav1.KeyRange {
	if len(end) > 0 {
		return keyRange(key, end)
	}
	after := make([]byte, len(key)+1)
	copy(after, key)
	return &flotillav1.KeyRange{Start: key, End: after}
}

// keyValue converts a key to the etcd type, without copying its bytes.
func keyValue(kv *flotillav1.KeyValue) *mvccpb.KeyValue {
	if kv == nil {
		return nil
	}
	out := new(mvccpb.KeyValue)
	fillKeyValue(out, kv)
	return out
}

func fillKeyValue(out *mvccpb.KeyValue, kv *flotillav1.KeyValue) {
	out.Key, out.Value = kv.GetKey(), kv.GetValue()
	out.CreateRevision, out.ModRevision = int64(kv.GetCreateRevision()), int64(kv.GetModRevision())
	out.Version, out.Lease = int64(kv.GetVersion()), kv.GetLease()
}

// appendKeyValues converts keys to the etcd type and appends them.
func appendKeyValues(list []*mvccpb.KeyValue, kvs []*flotillav1.KeyValue) []*mvccpb.KeyValue {
	backing := make([]mvccpb.KeyValue, len(kvs))
	for i, kv := range kvs {
		fillKeyValue(&backing[i], kv)
		list = append(list, &backing[i])
	}
	return list
}
