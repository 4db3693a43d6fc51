package clouds

import (
	"context"
	"errors"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// lockingS3 is a bucket of S3 with buckets.Locks, whose errors are failures. Its locks are in compliance mode.
type lockingS3 struct {
	errorMapper
	s3 s3Bucket
}

func (b lockingS3) CanLock(ctx context.Context) (bool, error) {
	got, err := b.s3.client.GetObjectLockConfiguration(ctx, &s3.GetObjectLockConfigurationInput{Bucket: &b.s3.name})
	if told, ok := errors.AsType[smithy.APIError](err); ok && (told.ErrorCode() == "ObjectLockConfigurationNotFoundError" || told.ErrorCode() == "NotImplemented") {
		return false, nil
	}
	if err != nil {
		return false, failureOf(err)
	}
	return got.ObjectLockConfiguration != nil && got.ObjectLockConfiguration.ObjectLockEnabled == types.ObjectLockEnabledEnabled, nil
}

func (b lockingS3) WriteLocked(ctx context.Context, name string, data []byte, until time.Time) error {
	in, err := b.s3.upload(ctx, name)
	if err == nil {
		in.ObjectLockMode, in.ObjectLockRetainUntilDate = types.ObjectLockModeCompliance, &until
		err = b.s3.put(ctx, in, data)
	}
	return failureOf(err)
}

func (b lockingS3) LockOf(ctx context.Context, name string) (buckets.Lock, error) {
	in, err := b.s3.upload(ctx, name)
	if err != nil {
		return buckets.Lock{}, failureOf(err)
	}
	head, err := b.s3.client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: in.Bucket, Key: in.Key})
	if err != nil {
		return buckets.Lock{}, failureOf(err)
	}
	return buckets.Lock{Until: aws.ToTime(head.ObjectLockRetainUntilDate), Strict: head.ObjectLockMode == types.ObjectLockModeCompliance}, nil
}

func (b lockingS3) Extend(ctx context.Context, name string, until time.Time) error {
	in, err := b.s3.upload(ctx, name)
	if err == nil {
		_, err = b.s3.client.PutObjectRetention(ctx, &s3.PutObjectRetentionInput{
			Bucket: in.Bucket, Key: in.Key, Retention: &types.ObjectLockRetention{Mode: types.ObjectLockRetentionModeCompliance, RetainUntilDate: &until},
		}, withContentMD5)
	}
	return failureOf(err)
}
