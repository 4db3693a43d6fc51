// Package clouds accesses Amazon S3, Google Cloud Storage and Azure Blob Storage through their client
// libraries. Only the flotilla-buckets binary links it.
package clouds

import (
	"context"
	"fmt"
	"net/url"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

const (
	contentType = "application/octet-stream"
	// pageSize is how many names are asked for at a time: no store gives more.
	pageSize = 1000
)

// Open is a buckets.Opener.
func Open(ctx context.Context, bucket *url.URL) (buckets.Objects, error) {
	open, ok := map[string]func(context.Context, *url.URL) (buckets.Store, error){
		buckets.SchemeS3: openS3, buckets.SchemeGCS: openGCS, buckets.SchemeAzure: openAzure,
	}[bucket.Scheme]
	if !ok {
		return nil, fmt.Errorf("this version of %s does not support %s://", buckets.ProgramName, bucket.Scheme)
	}
	if err := checkEndpoint(bucket.Query()); err != nil {
		return nil, err
	}
	objects, err := open(ctx, bucket)
	if s3, ok := objects.(s3Bucket); ok {
		return lockingS3{errorMapper{objects}, s3}, err
	}
	return struct {
		errorMapper
		buckets.NoLocks
	}{errorMapper: errorMapper{objects}}, err
}

// checkEndpoint rejects an invalid server address. The libraries detect it late, and one of them exits the process.
func checkEndpoint(q url.Values) error {
	endpoint := q.Get("endpoint")
	if endpoint == "" {
		return nil
	}
	if at, err := url.Parse(endpoint); err != nil || at.Host == "" || at.Scheme != "http" && at.Scheme != "https" {
		return fmt.Errorf("invalid endpoint=%s: expected a URL such as endpoint=http://127.0.0.1:9000", endpoint)
	}
	return nil
}
