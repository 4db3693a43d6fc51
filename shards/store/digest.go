package store

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"

	"github.com/cockroachdb/pebble/v2"
)

// Hash is the SHA-256 of all rows in key order, each encoded as in a snapshot (see appendStreamRow). The same data has the same
// hash on any shard and any node (R4).
type Hash [sha256.Size]byte

// String is the hash in hexadecimal.
func (h Hash) String() string { return fmt.Sprintf("%x", h[:]) }

// Hash returns the hash of the shard's data. It reads every row.
func (sh *Shard) Hash() (Hash, error) {
	if err := sh.store.acquire(); err != nil {
		return Hash{}, err
	}
	defer sh.store.release()
	d := newDigest()
	var row []byte
	it, err := sh.newIter(&pebble.IterOptions{LowerBound: sh.lower, UpperBound: sh.upper})
	if err != nil {
		return Hash{}, fmt.Errorf("hash shard %d: %w", sh.id, err)
	}
	err = eachRow(it, func(key, value []byte) error {
		row = appendStreamRow(row[:0], key, value)
		d.add(row)
		return nil
	})
	if err != nil {
		return Hash{}, fmt.Errorf("hash shard %d: %w", sh.id, err)
	}
	return d.sum(), nil
}

// eachRow calls visit for each row of an iterator, and then closes the iterator. It strips the shard prefix from the keys.
func eachRow(it *pebble.Iterator, visit func(key, value []byte) error) error {
	var err error
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var value []byte
		if value, err = it.ValueAndErr(); err == nil {
			err = visit(it.Key()[shardBytes:], value)
		}
	}
	if closeErr := it.Close(); err == nil { // Close also returns any error that ended the iteration early
		err = closeErr
	}
	return err
}

// A digest computes the hash and count of a sequence of rows.
type digest struct {
	hash hash.Hash
	rows uint64
}

func newDigest() *digest { return &digest{hash: sha256.New()} }

// add adds the next row, which must be encoded by appendStreamRow.
func (d *digest) add(row []byte) {
	d.rows++
	_, _ = d.hash.Write(row) // writing to a hash never fails
}

func (d *digest) sum() Hash { return Hash(d.hash.Sum(nil)) }

// appendStreamRow encodes a row for a snapshot stream. The lengths are uvarints, and the key has no shard prefix:
//
//	| key length | key | value length | value |
func appendStreamRow(dst, key, value []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(key)))
	dst = append(dst, key...)
	dst = binary.AppendUvarint(dst, uint64(len(value)))
	return append(dst, value...)
}
