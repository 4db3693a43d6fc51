package setaside

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// state is a set-aside replica that was loaded into a temporary store.
type state struct {
	view  *store.View
	shard internalv1.ShardState
}

// withState verifies a replica's file, loads it into a store in dir, and calls use. It removes dir afterwards.
func withState(ctx context.Context, r Replica, dir string, progress func(bytes int64), use func(*state) error) (err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// After a fatal error, such as a full disk, calls to the store may block forever.
	fatal, done := make(chan error, 1), make(chan error, 1)
	cfg := store.Config{Dir: dir, CacheBytes: 8 << 20, HeadBytes: 1 << 20, MemTableBytes: 4 << 20, OnFatal: func(err error) { fatal <- err }}
	go func() {
		st, err := store.Open(cfg)
		if err == nil {
			err = errors.Join(load(ctx, r, st.Shard(r.Shard), progress, use), st.Close())
		}
		done <- err
	}()
	select {
	case err := <-fatal:
		return fmt.Errorf("write temporary files in %s: %w", dir, err)
	case err := <-done:
		return err
	}
}

func load(ctx context.Context, r Replica, shard *store.Shard, progress func(bytes int64), use func(*state) error) (err error) {
	_, stream, err := Open(r.Path)
	if err != nil {
		return err
	}
	defer stream.Close()
	err = shard.Restore(bufio.NewReader(&countingReader{r: stream, progress: progress}), ctx.Done())
	if corrupt, ok := errors.AsType[*store.CorruptSnapshotError](err); ok {
		return fmt.Errorf("%s is damaged: %s", r.Path, corrupt.Reason)
	}
	if err != nil {
		return err
	}
	s := &state{view: shard.NewView()}
	defer func() { err = errors.Join(err, s.view.Close()) }()
	if err := s.read(0, &s.shard); err != nil {
		return err
	}
	if level := s.shard.GetLevel(); level > machine.Level {
		return fmt.Errorf("%s is at feature level %d, and this version supports %d: use a newer flotilla", r.Path, level, machine.Level)
	}
	return use(s)
}

// read decodes the state row of a namespace, or that of the shard if id is 0.
func (s *state) read(id tenancy.NamespaceID, into proto.Message) error {
	row, _, err := s.view.Row(machine.TableState, id, nil)
	if err != nil {
		return err
	}
	return proto.Unmarshal(row, into)
}

type countingReader struct {
	r        io.Reader
	bytes    int64
	progress func(bytes int64)
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.bytes += int64(n)
	c.progress(c.bytes)
	return n, err //nolint:wrapcheck // callers compare it with io.EOF
}

// namespacesOf lists the namespaces in a file that withState has verified. A store can only be read
// by namespace, so this scans the keys of the snapshot stream: see stream.go and key.go in shards/store.
func namespacesOf(ctx context.Context, path string) (ids []tenancy.NamespaceID, err error) {
	const (
		streamHeaderBytes, frameHeaderBytes = 16, 8
		frameRows, frameBytesMax            = 1, 64 << 20
		idBytes                             = 8
	)
	_, stream, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(frameBytesMax))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()
	changed := fmt.Errorf("%s changed while it was read", path)
	var header [streamHeaderBytes]byte
	if _, err := io.ReadFull(stream, header[:]); err != nil {
		return nil, err
	}
	for ctx.Err() == nil {
		if _, err := io.ReadFull(stream, header[:frameHeaderBytes]); err != nil {
			return nil, err
		}
		length := binary.BigEndian.Uint32(header[:])
		if length == 0 || length > frameBytesMax {
			return nil, changed
		}
		frame := make([]byte, length)
		if _, err := io.ReadFull(stream, frame); err != nil {
			return nil, err
		}
		if frame[0] != frameRows {
			return ids, nil
		}
		rows, err := decoder.DecodeAll(frame[1:], nil)
		if err != nil {
			return nil, changed
		}
		for len(rows) > 0 {
			key, keyBytes := protowire.ConsumeBytes(rows)
			if len(key) <= idBytes {
				return nil, changed
			}
			_, valueBytes := protowire.ConsumeBytes(rows[keyBytes:])
			if valueBytes < 0 {
				return nil, changed
			}
			rows = rows[keyBytes+valueBytes:]
			if id := binary.BigEndian.Uint64(key); id != 0 && machine.Table(key[idBytes]) == machine.TableState {
				ids = append(ids, tenancy.NamespaceID(id))
			}
		}
	}
	return nil, ctx.Err()
}

// followed presents a namespace as if a backup of it had just begun, which machine.Export requires.
type followed struct {
	machine.Stored
	id       tenancy.NamespaceID
	counters []byte
}

func newFollowed(from machine.Stored, id tenancy.NamespaceID, counters *internalv1.NamespaceState) (followed, error) {
	counters = proto.CloneOf(counters)
	counters.Move = &internalv1.NamespaceMove{Stage: internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_FOLLOWED}
	row, err := proto.Marshal(counters)
	return followed{Stored: from, id: id, counters: row}, err
}

// Row implements machine.Rows.
func (f followed) Row(table machine.Table, ns tenancy.NamespaceID, key []byte) (value []byte, ok bool, err error) {
	if table == machine.TableState && ns == f.id {
		return f.counters, true, nil
	}
	return f.Stored.Row(table, ns, key)
}

// Rows implements machine.Rows. It hides the changes that an unfinished move or backup has recorded.
func (f followed) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	if table == machine.TableChanges {
		return noRows{}
	}
	return f.Stored.Rows(table, ns, start, end)
}

type noRows struct{}

func (noRows) Next() bool             { return false }
func (noRows) Key() []byte            { return nil }
func (noRows) Value() ([]byte, error) { return nil, nil }
func (noRows) Close() error           { return nil }
