package store

import (
	"bytes"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// versionsDown iterates over keys in descending order. Moving backward, it reaches each key's oldest version first, but it must
// return the newest version at or below the read revision. It therefore copies a version, and then steps back to check for a
// newer one. Most keys have a single version, so that step usually moves Pebble's iterator to the next key, and the copy is the
// result. For a key with more than a few versions, versionsDown seeks to the right version instead of stepping through them all.
type versionsDown struct {
	versionIterator
	// found is the copied version.
	found struct {
		prefix   []byte
		rev      mvcc.Revision
		value    []byte
		hasValue bool
	}
	remembered bool // set if the current version is the copy in the found field
	ahead      bool // set if Pebble's iterator is already on the next key's oldest version
	paused     bool // set if it has left the current key, but has not looked for the next one
	// wantsValues is set if the caller read the last separated value, and will probably read the next one too.
	wantsValues bool
}

// rememberedValueBytesMax is the size of the largest value that is copied. For larger values, two seeks are cheaper.
const rememberedValueBytesMax = 16 << 10

// Next implements mvcc.VersionIterator.
func (d *versionsDown) Next() bool {
	for !d.step() {
		if !d.nextSegment() {
			return false
		}
	}
	d.wantsValues = d.wantsValues && !d.info.separated
	return d.reached(d.loadValue)
}

// step moves to the next key in the current segment.
func (d *versionsDown) step() bool {
	if d.it == nil {
		return false
	}
	for d.nextKey() {
		if !d.load() {
			return d.fail(errNotAVersion)
		}
		if d.rev <= d.at {
			return d.newest()
		} // if the loop continues, all versions of this key are too new
	}
	return false
}

// nextKey moves to the oldest version of the next key.
func (d *versionsDown) nextKey() bool {
	switch {
	case !d.begun:
		d.begun = true
		return d.it.Last()
	case d.paused:
		d.ahead, d.paused = false, false
		return d.it.Prev()
	case d.ahead:
		d.ahead = false
		return d.it.Valid()
	default:
		return d.it.SeekLT(d.prefix())
	}
}

// newest moves to the current key's newest version at or below d.at. The iterator must be on the key's oldest version, whose
// revision must not exceed d.at.
func (d *versionsDown) newest() bool {
	for range stepsBeforeSeek + 1 {
		d.info = infoOf(d.it)
		d.found.hasValue = d.info.bytes <= rememberedValueBytesMax && (d.wantsValues || !d.info.separated)
		if d.found.hasValue {
			value, err := d.versionIterator.Value()
			if err != nil {
				return d.fail(err)
			}
			d.found.value = append(d.found.value[:0], value...)
		}
		d.found.prefix = append(d.found.prefix[:0], d.prefix()...)
		d.found.rev = d.rev
		// The limit stops Pebble from stepping over the deleted rows before this key, which the caller may not need.
		state := d.it.PrevWithLimit(d.found.prefix)
		d.paused = state == pebble.IterAtLimit
		if err := d.it.Error(); err != nil {
			return d.fail(err)
		}
		d.ahead = state != pebble.IterValid || !bytes.Equal(d.prefix(), d.found.prefix)
		if !d.ahead && !d.load() {
			return d.fail(errNotAVersion)
		}
		if d.ahead || d.rev > d.at {
			d.remembered, d.key, d.rev = true, rowKey(d.found.prefix), d.found.rev
			d.current = d.found.prefix
			return true
		}
	}

	d.skip.newer = d.skip.newer || d.at < math.MaxUint64 && d.hasNewer()
	return d.it != nil && d.seekFound()
}

// hasNewer reports whether the key in the found field has a version that is newer than d.at.
func (d *versionsDown) hasNewer() bool {
	if !d.it.SeekGE(d.found.prefix) {
		return d.fail(d.it.Error())
	}
	_, rev, _ := decodeVersion(d.it.Key())
	return rev > d.at
}

// seekFound moves Pebble's iterator to the version at d.at of the key in the found field.
func (d *versionsDown) seekFound() bool {
	d.remembered, d.ahead, d.paused = false, false, false
	d.seek = appendRevision(append(d.seek[:0], d.found.prefix...), d.at)
	if !d.it.SeekGE(d.seek) {
		return d.fail(d.it.Error())
	}
	d.info = infoOf(d.it)
	return d.load() || d.fail(errNotAVersion)
}

// Value implements mvcc.VersionIterator.
func (d *versionsDown) Value() ([]byte, error) {
	d.wantsValues = d.wantsValues || d.info.separated
	return d.loadValue()
}

func (d *versionsDown) loadValue() ([]byte, error) {
	if d.remembered && d.it != nil {
		if d.found.hasValue {
			return d.found.value, nil
		}
		if !d.seekFound() {
			return nil, errors.Join(errNotPositioned, d.err)
		}
	}
	return d.versionIterator.Value()
}
