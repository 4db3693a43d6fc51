package mvcc

// versionReader is the part of the storage interface that reads need. It is implemented by a Reader and by a transaction's
// writeSet.
type versionReader interface {
	Version(key []byte, at Revision) (rev Revision, value []byte, ok bool, err error)
	Versions(start, end []byte, at Revision, descending bool) VersionIterator
}

// view is the key space as one request sees it.
type view struct {
	r  versionReader
	st *State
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

// visitFunc is called for each existing key of a range. Its arguments are valid only during the call. It stops the scan by
// returning false or an error.
type visitFunc func(key []byte, cur current) (more bool, err error)

// walk visits the keys of [start, end) that exist at a readable revision, in
// order, and counts each against the budget.
func (v view) walk(start, end []byte, at Revision, descending bool, visit visitFunc) error {
	v.meter.read(start, nil)
	it := v.r.Versions(start, end, at, descending)
	err := v.each(it, visit)
	if closeErr := it.Close(); closeErr != nil {
		// Return only the storage error, and do not join it with err. The failed read may have caused err to be a rejection, and
		// a joined error would then count as a rejection too. This replica would use it as the request's result, and diverge from
		// the others.
		return closeErr
	}
	return err
}

func (v view) each(it VersionIterator, visit visitFunc) error {
	for it.Next() {
		if err := v.interrupt.visit(); err != nil {
			return err
		}
		stored, err := it.Value()
		if err != nil {
			return err
		}

		version, err := DecodeVersion(stored)
		if err != nil {
			return err
		}
		if version.Tombstone {
			continue
		}
		if err := v.budget.visit(); err != nil {
			return err
		}

		more, err := visit(it.Key(), current{
			Version: version, exists: true, mod: it.Revision(), valueBytes: len(version.Value),
		})
		if v.meter.read(it.Key(), nil); err == nil {
			err = v.meter.check()
		}
		if err != nil || !more {
			return err
		}
	}
	return nil
}
