package tenancy

import (
	"bytes"
	"slices"
)

// Prefixes select the keys of a namespace that begin with one of them. They are in byte order,
// and none begins with another. An empty prefix selects every key, an empty list none.
type Prefixes [][]byte

// Prefixes is the keys of a namespace on which the permissions allow one of the actions.
func (ps Permissions) Prefixes(actions Action, namespace string) Prefixes {
	var all [][]byte
	for i := range ps {
		if p := &ps[i]; p.Actions&actions != 0 && (p.Namespace == "" || p.Namespace == namespace) {
			all = append(all, p.Prefix)
		}
	}
	slices.SortFunc(all, bytes.Compare)
	var prefixes Prefixes
	for _, prefix := range all { // those that begin with another one follow it
		if last := len(prefixes) - 1; last < 0 || !bytes.HasPrefix(prefix, prefixes[last]) {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}

// All says whether it is every key.
func (p Prefixes) All() bool { return len(p) > 0 && len(p[0]) == 0 }

// Has says whether a key is among them. If it is, next is the first key after all that
// begin with the same prefix, nil if none follows.
func (p Prefixes) Has(key []byte) (next []byte, ok bool) {
	// All that is between a prefix and a key that begins with it does so too.
	at, found := slices.BinarySearchFunc(p, key, bytes.Compare)
	if !found {
		at--
	}
	if at < 0 || !bytes.HasPrefix(key, p[at]) {
		return nil, false
	}
	return prefixEnd(p[at]), true
}
