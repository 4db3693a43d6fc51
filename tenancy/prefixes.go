package tenancy

import (
	"bytes"
	"slices"
)

// Prefixes selects the keys that begin with any prefix in the list. The list is sorted, and no element is a prefix of another. An
// empty prefix selects every key, and an empty list selects none.
type Prefixes [][]byte

// Prefixes returns the key prefixes in a namespace on which the permissions allow at least one of the actions.
func (ps Permissions) Prefixes(actions Action, namespace string) Prefixes {
	var all [][]byte
	for i := range ps {
		if p := &ps[i]; p.Actions&actions != 0 && (p.Namespace == "" || p.Namespace == namespace) {
			all = append(all, p.Prefix)
		}
	}
	slices.SortFunc(all, bytes.Compare)
	var prefixes Prefixes
	for _, prefix := range all { // after sorting, each prefix is directly followed by the longer prefixes that begin with it
		if last := len(prefixes) - 1; last < 0 || !bytes.HasPrefix(prefix, prefixes[last]) {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}

// Everywhere is equivalent to Prefixes(actions, namespace).All(), but does not allocate.
func (ps Permissions) Everywhere(actions Action, namespace string) bool {
	return slices.ContainsFunc(ps, func(p Permission) bool {
		return len(p.Prefix) == 0 && p.Actions&actions != 0 && (p.Namespace == "" || p.Namespace == namespace)
	})
}

// All reports whether the prefixes select every key.
func (p Prefixes) All() bool { return len(p) > 0 && len(p[0]) == 0 }

// Has reports whether the prefixes select a key. If so, next is the first key after the matching prefix's range, or nil if that
// range has no end.
func (p Prefixes) Has(key []byte) (next []byte, ok bool) {
	// Only one prefix can match: the last prefix that sorts at or before the key. If an earlier prefix matched, all prefixes
	// between it and the key would begin with that earlier prefix. The list never contains a prefix that begins with another.
	at, found := slices.BinarySearchFunc(p, key, bytes.Compare)
	if !found {
		at--
	}
	if at < 0 || !bytes.HasPrefix(key, p[at]) {
		return nil, false
	}
	return prefixEnd(p[at]), true
}
