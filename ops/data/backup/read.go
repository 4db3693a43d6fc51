package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// Rows yields the rows of a backup in chunks of about the given size.
func (b *Found) Rows(ctx context.Context, place Place, keys Keys, bytes int) iter.Seq2[[]byte, error] {
	return rowsOf(ctx, place, keys, partsOf([]*Found{b}), bytes)
}

// partOf is a Part and the backup that it belongs to.
type partOf struct {
	Part
	of *Found
}

func (p partOf) path() string { return p.of.Folder + "/" + p.Name }

// partsOf returns a chain's files in restore order: all history, then the other parts of the last backup.
func partsOf(chain []*Found) (parts []partOf) {
	for _, link := range chain {
		for _, p := range link.History {
			parts = append(parts, partOf{p, link})
		}
	}
	last := chain[len(chain)-1]
	for _, p := range last.Parts {
		parts = append(parts, partOf{p, last})
	}
	return parts
}

// rowsBytes returns the total uncompressed size of parts.
func rowsBytes(parts []partOf) (sum int) {
	for _, p := range parts {
		sum += p.RowsBytes
	}
	return sum
}

// rowsOf yields chunks of whole rows, of about the given size. It stops with ErrNoKey, or with a *DamagedError
// before yielding any row of a damaged part.
func rowsOf(ctx context.Context, place Place, keys Keys, parts []partOf, bytes int) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		decoder, err := newDecoder()
		if err != nil {
			yield(nil, err)
			return
		}
		defer decoder.Close()
		for _, part := range parts {
			rows, err := part.rows(ctx, place, keys, decoder)
			if err != nil {
				yield(nil, err)
				return
			}
			for len(rows) > 0 {
				n := cut(rows, bytes)
				if !yield(rows[:n], nil) {
					return
				}
				rows = rows[n:]
			}
		}
	}
}

func newDecoder() (*zstd.Decoder, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(rowsBytesMax))
	if err != nil {
		return nil, fmt.Errorf("read a backup: %w", err)
	}
	return decoder, nil
}

// rows reads and decodes a part.
func (p partOf) rows(ctx context.Context, place Place, keys Keys, decoder *zstd.Decoder) ([]byte, error) {
	if p.of.unpacked != nil {
		return p.of.unpacked.record.GetRows(), nil
	}
	file, err := p.read(ctx, place)
	if err != nil {
		return nil, err
	}
	return p.decode(file, keys, decoder)
}

// read reads a part's file and verifies its checksum.
func (p partOf) read(ctx context.Context, place Place) ([]byte, error) {
	name := p.path()
	data, err := place.Read(ctx, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &DamagedError{File: name, Why: "is missing"}
	case err != nil:
		return nil, err
	case len(data) < p.Bytes:
		return nil, &DamagedError{File: name, Why: fmt.Sprintf("is truncated: it has %d of %d bytes", len(data), p.Bytes)}
	case sumOf(data) != p.SHA256:
		return nil, &DamagedError{File: name, Why: "is damaged or from another backup: checksum mismatch"}
	}
	return data, nil
}

// decode decrypts and decompresses a part's file.
func (p partOf) decode(file []byte, keys Keys, decoder *zstd.Decoder) ([]byte, error) {
	name := p.path()
	data, err := keys.Unseal(file)
	if errors.Is(err, ErrNoKey) {
		return nil, fmt.Errorf("%s: %w: use the private key for %s", name, err, strings.Join(p.of.EncryptedTo, " or "))
	}
	if err != nil {
		return nil, &DamagedError{File: name, Why: "cannot be decrypted"}
	}
	rows, err := decoder.DecodeAll(data, nil)
	if err != nil || len(rows) != p.RowsBytes || cut(rows, len(rows)) != len(rows) {
		return nil, &DamagedError{File: name, Why: "does not contain valid backup rows"}
	}
	return rows, nil
}

// verify checks a part. Without a private key, only the checksum of an encrypted part is checked.
func (p partOf) verify(ctx context.Context, place Place, keys Keys) error {
	file, err := p.read(ctx, place)
	if err != nil || len(p.of.EncryptedTo) > 0 && len(keys.With) == 0 {
		return err
	}
	decoder, err := newDecoder()
	if err != nil {
		return err
	}
	defer decoder.Close()
	_, err = p.decode(file, keys, decoder)
	return err
}

// cut returns the first row boundary at or after bytes, at most len(rows). It returns 0 for malformed rows.
func cut(rows []byte, bytes int) (n int) {
	for n < len(rows) && n < bytes {
		size, prefix := binary.Uvarint(rows[n:])
		if prefix <= 0 || size > uint64(len(rows)-n-prefix) {
			return 0
		}
		n += prefix + int(size)
	}
	return n
}
