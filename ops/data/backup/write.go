package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
)

// partBytes is the target uncompressed size of a part.
const partBytes = 16 << 20

// rowsBytesMax is an upper bound on a part's size. The last part contains all leases.
const rowsBytesMax = 256 << 20

// A Writer writes a backup of a namespace.
type Writer struct {
	place    Place
	keys     Keys
	folder   string
	manifest Manifest
	history  series
	rows     series
	encoder  *zstd.Encoder
}

// series buffers the rows for one kind of part.
type series struct {
	name  string
	parts *[]Part
	// The first size bytes of blocks are the rows. Growing a single buffer would occupy a CPU for milliseconds at a time.
	blocks [][]byte
	size   int
	// first and last are the name range of the buffered records, for a pack.
	first, last string
}

// add appends a copy of rows.
func (s *series) add(rows []byte) {
	for len(rows) > 0 {
		i, offset := s.size/yield.SliceBytes, s.size%yield.SliceBytes
		if i == len(s.blocks) {
			s.blocks = append(s.blocks, make([]byte, yield.SliceBytes))
		}
		n := copy(s.blocks[i][offset:], rows)
		rows, s.size = rows[n:], s.size+n
	}
}

// compress returns the compressed rows, which must not be empty. It works in slices, because a backup often shares its CPUs
// with a node.
func (s *series) compress(encoder *zstd.Encoder) ([]byte, error) {
	compressed := bytes.NewBuffer(make([]byte, 0, encoder.MaxEncodedSize(s.size)))
	encoder.ResetContentSize(compressed, int64(s.size))
	last := (s.size - 1) / yield.SliceBytes
	err := errors.Join(yield.Write(encoder, s.blocks[:last]...), yield.Write(encoder, s.blocks[last][:s.size-last*yield.SliceBytes]), encoder.Close())
	return compressed.Bytes(), err
}

// Create starts a backup in a new folder named after now. The rows are encrypted if keys has recipients.
func Create(ctx context.Context, place Place, keys Keys, tenant, namespace string, now time.Time) (*Writer, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, fmt.Errorf("compress a backup: %w", err)
	}
	w := &Writer{place: place, keys: keys, encoder: encoder, manifest: Manifest{
		Format: Format, Tenant: tenant, Namespace: namespace, EncryptedTo: keys.recipients(),
	}}
	w.history = series{name: "history", parts: &w.manifest.History}
	w.rows = series{name: "part", parts: &w.manifest.Parts}
	for claimed := false; !claimed; now = now.Add(time.Second) {
		w.folder = folderName(tenant, namespace) + "." + now.UTC().Format(folderTime)
		if claimed, err = place.Claim(ctx, w.folder); err != nil {
			return nil, err // a Writer could discard another backup's folder
		}
	}
	return w, nil
}

// Folder returns the backup's folder.
func (w *Writer) Folder() string { return w.folder }

// Add appends history rows and other rows.
func (w *Writer) Add(ctx context.Context, history, rows []byte) error {
	w.history.add(history)
	w.rows.add(rows)
	for _, s := range []*series{&w.history, &w.rows} {
		if s.size >= partBytes {
			if err := w.flush(ctx, s); err != nil {
				return err
			}
		}
	}
	return nil
}

// Discard removes an unfinished backup.
func (w *Writer) Discard(ctx context.Context) error { return w.place.Remove(ctx, w.folder) }

func (w *Writer) flush(ctx context.Context, s *series) error {
	if s.size == 0 {
		return nil
	}
	compressed, err := s.compress(w.encoder)
	if err != nil {
		return fmt.Errorf("compress a backup: %w", err)
	}
	data, err := w.keys.Seal(compressed)
	if err != nil {
		return err
	}
	part := Part{
		Name: fmt.Sprintf("%s-%06d.zst", s.name, len(*s.parts)+1), Bytes: len(data), RowsBytes: s.size, SHA256: sumOf(data),
		First: s.first, Last: s.last,
	}
	if err := w.place.Write(ctx, w.folder+"/"+part.Name, data); err != nil {
		return err
	}
	*s.parts, s.size, s.first = append(*s.parts, part), 0, ""
	return nil
}

// Finish flushes the remaining rows and writes the manifest.
func (w *Writer) Finish(ctx context.Context, end End) (*Manifest, error) {
	if err := errors.Join(w.flush(ctx, &w.history), w.flush(ctx, &w.rows)); err != nil {
		return nil, err
	}
	w.manifest.End = end
	data, err := w.manifest.encode()
	if err != nil {
		return nil, err
	}
	return &w.manifest, w.place.Write(ctx, w.folder+"/"+manifestName, data)
}
