package backup

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// Seal wraps arbitrary text in a manifest file with a valid checksum.
func Seal(text []byte) []byte {
	var compact json.RawMessage
	if json.Unmarshal(text, &compact) != nil {
		return text
	}
	compact, _ = json.Marshal(compact)
	file, _ := json.Marshal(sealed{SHA256: sumOf(compact), Manifest: compact})
	return file
}

// WithPart edits a manifest so that it records the size and checksum of the given data for every part file.
func WithPart(text, part []byte) []byte {
	var m Manifest
	if json.Unmarshal(text, &m) != nil {
		return text
	}
	for i := range m.Parts {
		m.Parts[i].Bytes, m.Parts[i].SHA256 = len(part), sumOf(part)
	}
	text, _ = json.Marshal(m)
	return text
}

// WritePacks writes a backup set in the packed format, which stores many records per file. The set has one tenant record and one
// namespace record, which may contain arbitrary bytes.
func WritePacks(ctx context.Context, place Place, tenant, namespace []byte) (*Found, error) {
	w, err := (&Copier{Place: place}).beginSet(ctx, "", time.Now(), nil)
	if err != nil {
		return nil, err
	}
	for i, pack := range []series{{name: tenantPacks}, {name: namespacePacks}} {
		pack.add(protowire.AppendBytes(nil, [][]byte{tenant, namespace}[i]))
		pack.parts, pack.first, pack.last = &w.manifest.History, "a", "z"
		if err := w.flush(ctx, &pack); err != nil {
			return nil, err
		}
	}
	w.manifest.Format, w.manifest.Packed = packedFormat, &Packing{}
	return finishSet(ctx, w, members{}, End{Time: time.Now()})
}

// SetClock sets the clock that dates backups.
func (c *Copier) SetClock(now func() time.Time) { c.clock = now }

// BucketOn returns a backup location in the given object storage.
func BucketOn(objects buckets.Objects) Place {
	return &bucket{objects: objects, tries: 1, quiet: 1000 * time.Hour}
}

// Attempt runs one iteration of the Run method's loop.
func (r *Runner) Attempt(ctx context.Context) error { return r.attempt(ctx) }

// Unmark rewrites the manifests in a location as version 0.5.0 wrote them.
func Unmark(ctx context.Context, place Place) error {
	list, err := List(ctx, place)
	for _, b := range list {
		b.ForSet, b.Automatic, b.Sources = false, nil, nil
		data, encodeErr := b.encode()
		err = errors.Join(err, encodeErr, place.Write(ctx, b.Folder+"/"+manifestName, data))
	}
	return err
}
