package clouds

import (
	"context"
	"io"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"gocloud.dev/blob"

	"github.com/flotillakv/flotilla/ops/data/buckets"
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
			p.Files = append(p.Files, buckets.File{Name: o.Key, Written: o.ModTime, Bytes: o.Size, Archived: isArchived(o)})
		}
	}
	return p, err
}

// isArchived also holds for an S3 object with a restored copy, because that copy expires.
func isArchived(o *blob.ListObject) bool {
	var s3 types.Object
	if o.As(&s3) {
		return s3.StorageClass == types.ObjectStorageClassGlacier || s3.StorageClass == types.ObjectStorageClassDeepArchive
	}
	var azure container.BlobItem
	return o.As(&azure) && azure.Properties != nil && azure.Properties.AccessTier != nil && *azure.Properties.AccessTier == container.AccessTierArchive
}
