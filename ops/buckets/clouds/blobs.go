package clouds

import (
	"context"
	"io"

	"gocloud.dev/blob"

	"github.com/flotillakv/flotilla/ops/buckets"
)

// blobs is a bucket of Amazon's or Microsoft's.
type blobs struct{ *blob.Bucket }

func (b blobs) Write(ctx context.Context, name string, data []byte) error {
	return b.WriteAll(ctx, name, data, &blob.WriterOptions{ContentType: contentType})
}

func (b blobs) Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error) {
	r, err := b.NewReader(ctx, name, nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	take(int(r.Size()))
	return io.ReadAll(r)
}

func (b blobs) Remove(ctx context.Context, name string) error { return b.Delete(ctx, name) }

func (b blobs) List(ctx context.Context, prefix string, folders bool, from []byte) (p buckets.Page, err error) {
	opts := &blob.ListOptions{Prefix: prefix}
	if folders {
		opts.Delimiter = "/"
	}
	if len(from) == 0 {
		from = blob.FirstPageToken
	}
	list, next, err := b.ListPage(ctx, from, pageSize, opts)
	p.Next = next
	for _, o := range list {
		if o.IsDir {
			p.Folders = append(p.Folders, o.Key)
		} else {
			p.Files = append(p.Files, buckets.File{Name: o.Key, Written: o.ModTime, Bytes: o.Size})
		}
	}
	return p, err
}
