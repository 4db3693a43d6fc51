package clouds

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/flotillakv/flotilla/ops/buckets"
)

// s3AsOf is a bucket with versions as it was at a time. A lock keeps a version, but not its name: anybody who may write can put a
// delete marker or another version over it.
type s3AsOf struct {
	s3Bucket
	at time.Time
}

var errAsOf = errors.New("an address with as_of is read-only")

func (s3AsOf) Write(context.Context, string, []byte) error { return errAsOf }

func (s3AsOf) Remove(context.Context, string) error { return errAsOf }

// version is a version of an object, or a delete marker.
type version struct {
	buckets.File
	id      *string
	deleted bool
}

// versions finds the version that each name with a prefix had. The versions of one name may lie on several pages, so it reads all of them.
func (b s3AsOf) versions(ctx context.Context, prefix string) (map[string]version, error) {
	in := &s3.ListObjectVersionsInput{Bucket: &b.name, Prefix: &prefix}
	files := make(map[string]version)
	see := func(v version) { // of two with the same time the first counts: the store lists the newest first
		if known, ok := files[v.Name]; !v.Written.After(b.at) && (!ok || v.Written.After(known.Written)) {
			files[v.Name] = v
		}
	}
	for pages := s3.NewListObjectVersionsPaginator(b.client, in); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			see(version{File: buckets.File{Name: aws.ToString(v.Key), Written: aws.ToTime(v.LastModified), Bytes: aws.ToInt64(v.Size)}, id: v.VersionId})
		}
		for _, v := range page.DeleteMarkers {
			see(version{File: buckets.File{Name: aws.ToString(v.Key), Written: aws.ToTime(v.LastModified)}, deleted: true})
		}
	}
	maps.DeleteFunc(files, func(_ string, v version) bool { return v.deleted })
	return files, nil
}

func (b s3AsOf) List(ctx context.Context, prefix string, folders bool, _ []byte) (p buckets.Page, err error) {
	files, err := b.versions(ctx, prefix) // the store's own folders would be those of any time
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if folder, _, deeper := strings.Cut(name[len(prefix):], "/"); deeper && folders {
			p.Folders = append(p.Folders, prefix+folder+"/")
		} else {
			p.Files = append(p.Files, files[name].File)
		}
	}
	p.Folders = slices.Compact(p.Folders)
	return p, err
}

func (b s3AsOf) Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error) {
	files, err := b.versions(ctx, name)
	if err != nil {
		return nil, err
	}
	v, ok := files[name]
	if !ok {
		return nil, &buckets.Failure{Text: "there was no " + name + " at that time", Status: http.StatusNotFound, Code: "NoSuchKey"}
	}
	got, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &b.name, Key: &name, VersionId: v.id})
	if err != nil {
		return nil, err
	}
	defer func() { _ = got.Body.Close() }()
	take(int(v.Bytes))
	return io.ReadAll(got.Body)
}
