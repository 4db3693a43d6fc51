package backup

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// storeFailure holds the details of an object storage error. It is zero for other errors.
type storeFailure buckets.Failure

func failureOf(err error) storeFailure {
	if failure, ok := errors.AsType[*buckets.Failure](err); ok {
		return storeFailure(*failure)
	}
	return storeFailure{}
}

// A StoreError describes a failed object storage operation, and suggests a fix.
type StoreError struct {
	// Address, Doing and File identify the location, the operation and the file.
	Address Address
	Doing   string
	File    string
	// Err is the error from the store's client library.
	Err error
}

func (e *StoreError) Unwrap() error { return e.Err }

func (e *StoreError) Error() string {
	a := failureOf(e.Err)
	why := strings.TrimSpace(a.Code + " " + a.Message)
	if why == "" && a.Status != 0 {
		why = http.StatusText(a.Status)
	}
	return fmt.Sprintf("%s %s: %s: %s", e.Doing, e.Address.Folder(e.File), cmp.Or(why, a.Network, e.Err.Error()), e.advice(a))
}

// advice suggests a fix for a failure.
func (e *StoreError) advice(a storeFailure) string {
	store := e.Address.bucket
	switch {
	case a.noBucket():
		return "create the bucket " + store.Host + " first, or use another bucket"
	case a.Code == "RequestTimeTooSkewed":
		return "correct this machine's clock"
	case a.Status == http.StatusMovedPermanently, a.Code == "AuthorizationHeaderMalformed", a.Code == "IllegalLocationConstraintException":
		return "the bucket is in another region: add ?region=REGION"
	case a.Status == http.StatusUnauthorized, a.Unauthenticated,
		a.Code == "InvalidAccessKeyId", a.Code == "SignatureDoesNotMatch", a.Code == "ExpiredToken", a.Code == "InvalidToken", a.Code == "AuthenticationFailed":
		return "the credentials are invalid or expired: " + buckets.Credentials(store.Scheme)
	case a.Status == http.StatusForbidden:
		return "the credentials need permission to list, read, write and delete objects in " + store.Host
	case a.UnknownHost:
		return "unknown host: check the address"
	default:
		return "check that the storage service is available, and try again"
	}
}

// noBucket reports whether the bucket itself is missing.
func (a storeFailure) noBucket() bool {
	return a.Code == "NoSuchBucket" || a.Code == "ContainerNotFound" || a.Status == http.StatusNotFound && strings.Contains(a.Message, "bucket does not exist")
}

// isArchived reports whether the object is in an offline storage class of S3 or Azure. All classes of GCS can be read.
func (a storeFailure) isArchived() bool {
	return a.Code == "InvalidObjectState" || a.Code == "BlobArchived" || a.Code == "BlobBeingRehydrated"
}
