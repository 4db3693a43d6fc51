package store

import (
	"encoding/binary"
	"errors"

	"github.com/flotillakv/flotilla/tenancy"
)

// Namespaces lists the namespaces that have rows in the shard, in ascending order. It costs one seek per namespace.
func (sh *Shard) Namespaces() (ids []tenancy.NamespaceID, err error) {
	v := sh.NewView()
	defer func() { err = errors.Join(err, v.Close()) }()
	it, err := v.openScan(appendRow(nil, sh.number, 1, 0, nil), appendRow(nil, sh.number+1, 0, 0, nil))
	if err != nil {
		return nil, err
	}
	for found := it.First(); found; {
		id := tenancy.NamespaceID(binary.BigEndian.Uint64(it.Key()[shardBytes:]))
		ids = append(ids, id)
		found = it.SeekGE(appendRow(nil, sh.number, id, tableMax+1, nil))
	}
	return ids, v.closeScan(it)
}
