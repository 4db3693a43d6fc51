package clouds

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/feature/s3/transfermanager"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/logging"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"gocloud.dev/blob"
	"gocloud.dev/blob/s3blob"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

func openS3(ctx context.Context, u *url.URL) (buckets.Store, error) {
	q := u.Query()
	usually := func(name, value string) {
		if !q.Has(name) {
			q.Set(name, value)
		}
	}
	usually("response_checksum_validation", "when_required") // the manifest has better ones
	if q.Has("endpoint") {                                   // other stores that speak S3 know less than Amazon's
		usually("request_checksum_calculation", "when_required")
		usually("use_path_style", "true")
	}
	asOf, err := time.Parse(time.RFC3339, q.Get("as_of"))
	if q.Has("as_of") && err != nil {
		return nil, fmt.Errorf("invalid as_of=%s: expected a time such as 2026-12-20T11:42:00Z", q.Get("as_of"))
	}
	q.Del("as_of")
	u.RawQuery = q.Encode()
	bucket, err := new(s3blob.URLOpener).OpenBucketURL(ctx, u)
	if err != nil {
		return nil, cmp.Or(errors.Unwrap(err), err) // the address is already reported
	}
	var client *s3.Client
	if !bucket.As(&client) {
		return nil, errors.New("cannot access the underlying S3 client")
	}
	opts := client.Options()
	if opts.Region == "" {
		return nil, errors.New("no region is set: add ?region=REGION, or set AWS_REGION")
	}
	if opts.Credentials != nil { // an anonymous client has none
		if _, err := opts.Credentials.Retrieve(ctx); err != nil { // requests would bury this error
			return nil, fmt.Errorf("no credentials found: %s (%w)", buckets.Credentials(buckets.SchemeS3), err)
		}
	}
	// The library writes to the screen what goes wrong between its tries. The bucket is opened again to have it not.
	opts.Logger = logging.Nop{}
	settings := s3blob.Options{KMSEncryptionID: q.Get("kmskeyid"), RequestChecksumCalculation: opts.RequestChecksumCalculation}
	for _, kind := range settings.EncryptionType.Values() {
		if strings.EqualFold(string(kind), q.Get("ssetype")) {
			settings.EncryptionType = kind
		}
	}
	client = s3.New(opts)
	bucket, err = s3blob.OpenBucket(ctx, client, u.Host, &settings)
	opened := s3Bucket{blobs{bucket}, client, u.Host}
	if !asOf.IsZero() {
		return s3AsOf{opened, asOf}, err
	}
	return opened, err
}

// s3Bucket is a bucket of a store that speaks S3.
type s3Bucket struct {
	blobs
	client *s3.Client
	name   string
}

// errNamed ends a write of the library.
var errNamed = errors.New("the name is known")

// Write uploads a file in one request. An interrupted multipart upload would leave hidden parts in the
// bucket, which are still billed.
func (b s3Bucket) Write(ctx context.Context, name string, data []byte) error {
	in, err := b.upload(ctx, name)
	if err == nil {
		err = b.put(ctx, in, data)
	}
	return err
}

func (b s3Bucket) put(ctx context.Context, in *s3.PutObjectInput, data []byte) error {
	in.Body, in.ContentLength = bytes.NewReader(data), aws.Int64(int64(len(data)))
	_, err := b.client.PutObject(ctx, in, withContentMD5)
	return err
}

// withContentMD5 adds the header Content-MD5 to a request. S3 requires a checksum for every write under an object lock,
// which includes a bucket's default retention, and older compatible stores accept no other checksum.
func withContentMD5(o *s3.Options) {
	o.APIOptions = append(o.APIOptions, smithyhttp.AddContentChecksumMiddleware)
}

// upload is the request that writes an object, without its bytes.
func (b s3Bucket) upload(ctx context.Context, name string) (*s3.PutObjectInput, error) {
	var in *transfermanager.UploadObjectInput // the library knows how an object is named that it will read
	_, err := b.NewWriter(ctx, name, &blob.WriterOptions{ContentType: contentType, BeforeWrite: func(as func(any) bool) error {
		if !as(&in) {
			return errors.New("cannot access the underlying S3 request")
		}
		return errNamed
	}})
	if in == nil {
		return nil, err
	}
	return &s3.PutObjectInput{
		Bucket: in.Bucket, Key: in.Key, ContentType: in.ContentType,
		ServerSideEncryption: types.ServerSideEncryption(in.ServerSideEncryption), SSEKMSKeyId: in.SSEKMSKeyID,
	}, nil
}
