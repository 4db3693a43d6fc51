package bundle

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/ops/data/datadir"
)

const listedMax = 20_000

// AddDirectory lists a data directory, which a node may be using. It reads no file but the node's identity, and writes none.
func (b *Bundle) AddDirectory(ctx context.Context, path string) {
	var list strings.Builder
	fmt.Fprintf(&list, "%s\n", path)
	if since := datadir.HeldSince(path); since.IsZero() {
		list.WriteString("Not locked by any process.\n")
	} else {
		fmt.Fprintf(&list, "Locked by a process since %s.\n", since.UTC().Format(time.RFC3339))
	}
	if free, err := datadir.FreeBytes(path); err == nil {
		if fmt.Fprintf(&list, "%d bytes are free.\n\n", free); free < (datadir.Watermark{}).WithDefaults().LowBytes {
			b.finds("the disk of %s has only %d MiB free", path, free>>20)
		}
	}
	listed := 0
	_ = fs.WalkDir(os.DirFS(path), ".", func(name string, entry fs.DirEntry, err error) error {
		if listed++; listed > listedMax || ctx.Err() != nil {
			b.Lacks("the files of %s after the first %d", path, listed-1)
			return fs.SkipAll
		}
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if err != nil {
			b.Lacks("in %s: %v", path, err)
		} else {
			fmt.Fprintf(&list, "%s %12d %s %s\n", info.Mode(), info.Size(), info.ModTime().UTC().Format(time.RFC3339), name)
		}
		return nil
	})
	b.add("data-dir/files.txt", []byte(list.String()))
	switch identity, ok, err := datadir.Recorded(path); {
	case err != nil:
		b.finds("%v", err)
	case !ok:
		b.finds("%s has no identity.json: it is not a node's data directory, or it has lost that file", path)
	default:
		b.addJSON("data-dir/identity.json", identity)
	}
}
