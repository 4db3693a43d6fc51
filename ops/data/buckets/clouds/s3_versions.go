package clouds

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/flotillakv/flotilla/ops/data/buckets"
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

// A position is where a listing of versions continues.
type position struct {
	Key     *string `json:"key"`
	Version *string `json:"version"`
	// Settled is the last name whose version was found. Its older versions may follow on the next pages.
	Settled string `json:"settled"`
}

// page makes one request, and returns the objects that it shows to have existed, sorted by name. next is nil after the last page.
func (b s3AsOf) page(ctx context.Context, prefix string, from *position) (existing []version, next *position, err error) {
	page, err := b.client.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{Bucket: &b.name, Prefix: &prefix, KeyMarker: from.Key, VersionIdMarker: from.Version})
	if err != nil {
		return nil, nil, err
	}
	files := make(map[string]version)
	see := func(v version) { // of two with the same time the first counts: the store lists the newest first
		if known, ok := files[v.Name]; v.Name != from.Settled && !v.Written.After(b.at) && (!ok || v.Written.After(known.Written)) {
			files[v.Name] = v
		}
	}
	for _, v := range page.Versions {
		see(version{Name: aws.ToString(v.Key), Written: aws.ToTime(v.LastModified), Bytes: aws.ToInt64(v.Size), id: v.VersionId})
	}
	for _, v := range page.DeleteMarkers {
		see(version{Name: aws.ToString(v.Key), Written: aws.ToTime(v.LastModified), deleted: true})
	}
	settled := from.Settled
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if settled = name; !files[name].deleted {
			existing = append(existing, files[name])
		}
	}
	if aws.ToBool(page.IsTruncated) && aws.ToString(page.NextKeyMarker) != "" {
		next = &position{Key: page.NextKeyMarker, Version: page.NextVersionIdMarker, Settled: settled}
	}
	return existing, next, nil
}

// List can return a folder again on the next page.
func (b s3AsOf) List(ctx context.Context, prefix string, folders bool, from []byte) (p buckets.Page, err error) {
	at := &position{}
	if len(from) > 0 {
		if err := json.Unmarshal(from, at); err != nil {
			return p, err
		}
	}
	files, next, err := b.page(ctx, prefix, at) // the store's own folders would be those of any time
	for _, f := range files {
		if folder, _, deeper := strings.Cut(f.Name[len(prefix):], "/"); deeper && folders {
			p.Folders = append(p.Folders, prefix+folder+"/")
		} else {
			p.Files = append(p.Files, f.File)
		}
	}
	if p.Folders = slices.Compact(p.Folders); next != nil {
		p.Next, err = json.Marshal(next)
	}
	return p, err
}

// versionOf returns the version that an object had.
func (b s3AsOf) versionOf(ctx context.Context, name string) (_ version, err error) {
	for at := (&position{}); at != nil && at.Settled == ""; { // the name sorts first among those that start with it
		var files []version
		if files, at, err = b.page(ctx, name, at); err != nil {
			return version{}, err
		}
		if len(files) > 0 && files[0].Name == name {
			return files[0], nil
		}
	}
	return version{}, &buckets.Failure{Text: "there was no " + name + " at that time", Status: http.StatusNotFound, Code: "NoSuchKey"}
}

func (b s3AsOf) Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error) {
	v, err := b.versionOf(ctx, name)
	if err != nil {
		return nil, err
	}
	got, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &b.name, Key: &name, VersionId: v.id})
	if err != nil {
		return nil, err
	}
	defer func() { _ = got.Body.Close() }()
	take(int(v.Bytes))
	return io.ReadAll(got.Body)
}
