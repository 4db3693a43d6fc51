package store

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/flotillakv/flotilla/tenancy"
)

// Namespaces lists the namespaces that have rows in the shard, in ascending order. It costs one seek per namespace.
func (sh *Shard) Namespaces() (ids []tenancy.NamespaceID, err error) {
	v := sh.NewView()
	defer func() { err = errors.Join(err, v.Close()) }()
	return listNamespaces(v, sh.number, 1, math.MaxInt)
}

// NamespacesFrom implements machine.Batch.
func (b *Batch) NamespacesFrom(first tenancy.NamespaceID, most int) ([]tenancy.NamespaceID, error) {
	if _, err := b.prepareScan(); err != nil {
		return nil, err
	}
	return listNamespaces(b, b.shard.number, first, most)
}

// NamespacesFrom returns the first namespaces that have rows, in ascending order and starting at the given ID.
func (v *View) NamespacesFrom(first tenancy.NamespaceID, most int) ([]tenancy.NamespaceID, error) {
	return listNamespaces(v, v.shard.number, first, most)
}

func listNamespaces(from scanner, shard uint32, first tenancy.NamespaceID, most int) (ids []tenancy.NamespaceID, err error) {
	it, err := from.openScan(appendRow(nil, shard, first, 0, nil), appendRow(nil, shard+1, 0, 0, nil))
	if err != nil {
		return nil, err
	}
	for found := it.First(); found && len(ids) < most; {
		id := tenancy.NamespaceID(binary.BigEndian.Uint64(it.Key()[shardBytes:]))
		ids = append(ids, id)
		found = it.SeekGE(appendRow(nil, shard, id, tableMax+1, nil))
	}
	return ids, errors.Join(it.Error(), from.closeScan(it))
}
