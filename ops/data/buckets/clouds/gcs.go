package clouds

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/url"
	"time"

	"google.golang.org/api/googleapi"
	"google.golang.org/api/option"
	"google.golang.org/api/storage/v1"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// gcs is a bucket of Google's. The library that is used for the others has it too, and with it what this program would be a third
// larger by, and slower to start.
type gcs struct {
	objects *storage.ObjectsService
	bucket  string
}

func openGCS(ctx context.Context, u *url.URL) (buckets.Store, error) {
	opts := []option.ClientOption{option.WithScopes(storage.DevstorageReadWriteScope)}
	for name, values := range u.Query() {
		switch {
		case name == "endpoint" && values[0] != "":
			opts = append(opts, option.WithEndpoint(values[0]+"/storage/v1/"))
		case name == "anonymous" && values[0] == "true":
			opts = append(opts, option.WithoutAuthentication())
		default:
			return nil, fmt.Errorf("unsupported parameter %s=%s: expected endpoint=URL or anonymous=true", name, values[0])
		}
	}
	service, err := storage.NewService(context.WithoutCancel(ctx), opts...) // which gets new credentials for as long as it is used
	if err != nil {
		return nil, fmt.Errorf("no credentials found: %s (%w)", buckets.Credentials(buckets.SchemeGCS), err)
	}
	return &gcs{objects: service.Objects, bucket: u.Host}, nil
}

func (g *gcs) Write(ctx context.Context, name string, data []byte) error {
	_, err := g.objects.Insert(g.bucket, &storage.Object{Name: name}).
		Media(bytes.NewReader(data), googleapi.ChunkSize(0), googleapi.ContentType(contentType)).Context(ctx).Do()
	return err
}

func (g *gcs) Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error) {
	response, err := g.objects.Get(g.bucket, name).Context(ctx).Download()
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	take(int(response.ContentLength))
	return io.ReadAll(response.Body)
}

func (g *gcs) Remove(ctx context.Context, name string) error {
	return g.objects.Delete(g.bucket, name).Context(ctx).Do()
}

func (g *gcs) List(ctx context.Context, prefix string, folders bool, from []byte) (p buckets.Page, err error) {
	call := g.objects.List(g.bucket).Prefix(prefix).PageToken(string(from)).MaxResults(pageSize)
	if folders {
		call.Delimiter("/")
	}
	list, err := call.Context(ctx).Do()
	if err != nil {
		return p, err
	}
	p.Folders, p.Next = list.Prefixes, []byte(list.NextPageToken)
	for _, o := range list.Items {
		written, err := time.Parse(time.RFC3339, o.TimeCreated) // Updated also changes with the storage class and other metadata
		if err != nil {
			return p, fmt.Errorf("parse the creation time of %s: %w", o.Name, err)
		}
		p.Files = append(p.Files, buckets.File{Name: o.Name, Written: written, Bytes: int64(o.Size)})
	}
	return p, nil
}
