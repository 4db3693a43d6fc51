package mvcc

// versionReader is the part of the storage interface that lookups need. It is implemented by a Reader and by a transaction's
// writeSet.
type versionReader interface {
	Version(key []byte, at Revision) (rev Revision, value []byte, ok bool, err error)
}

// view is the key space as one request sees it.
type view struct {
	r versionReader
	// base is the storage without the transaction's writes.
	base Reader
	st   *State
	// revision is the newest visible revision. It is the State's revision, or the running transaction's after its first write.
	revision Revision
	// budget limits the cost of reads. nil means unlimited.
	budget *budget
	meter  meter
	// interrupt cancels long reads. It is nil if they cannot be canceled.
	interrupt *interruptCheck
}

// current describes the version that a key has at a given revision, or the fact that the key does not exist then.
type current struct {
	Version
	// exists is set if the key exists. Otherwise all fields are zero.
	exists bool
	// mod is the key's mod_revision.
	mod Revision
	// valueBytes is the size of the value, even if the value was not read.
	valueBytes int
}

// lookup finds the version of key at a readable revision. Its value is valid
// until the next call on the storage.
func lookup(r versionReader, key []byte, at Revision) (current, error) {
	mod, stored, ok, err := r.Version(key, at)
	if err != nil || !ok {
		return current{}, err
	}
	v, err := DecodeVersion(stored)
	if err != nil || v.Tombstone {
		return current{}, err
	}
	return current{Version: v, exists: true, mod: mod, valueBytes: len(v.Value)}, nil
}

// headReader finds a key's newest version with or without its value.
type headReader interface {
	versionReader
	Head(key []byte) (Head, error)
}

// lookupHead finds the newest version of key, without its value.
func lookupHead(r headReader, key []byte) (current, error) {
	h, err := r.Head(key)
	if err != nil || !h.Exists {
		return current{}, err
	}
	return current{
		Version:    Version{CreateRevision: h.CreateRevision, Version: h.Version, Lease: h.Lease},
		exists:     true,
		mod:        h.ModRevision,
		valueBytes: h.ValueBytes,
	}, nil
}
