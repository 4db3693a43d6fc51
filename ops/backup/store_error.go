package backup

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/flotillakv/flotilla/ops/buckets"
)

// answer is how a store has refused something; the zero value if it has not.
type answer buckets.Failure

func answerOf(err error) answer {
	if failure, ok := errors.AsType[*buckets.Failure](err); ok {
		return answer(*failure)
	}
	return answer{}
}

// A StoreError says what object storage has not done, and what to do about it.
type StoreError struct {
	// Address is the place, and File what it was about.
	Address Address
	Doing   string
	File    string
	// Err is what the client library of the store says.
	Err error
}

func (e *StoreError) Unwrap() error { return e.Err }

func (e *StoreError) Error() string {
	a := answerOf(e.Err)
	why := strings.TrimSpace(a.Code + " " + a.Message)
	if why == "" && a.Status != 0 {
		why = http.StatusText(a.Status)
	}
	return fmt.Sprintf("%s %s: %s: %s", e.Doing, e.Address.Folder(e.File), cmp.Or(why, a.Network, e.Err.Error()), e.advice(a))
}

// advice is what people can do about an answer.
func (e *StoreError) advice(a answer) string {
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

// noBucket tells that it is the bucket that is not there, and not a file.
func (a answer) noBucket() bool {
	return a.Code == "NoSuchBucket" || a.Code == "ContainerNotFound" || a.Status == http.StatusNotFound && strings.Contains(a.Message, "bucket does not exist")
}
