package buckets

import (
	"context"
	"time"
)

// The kinds of object storage, as addresses begin.
const (
	SchemeS3    = "s3"
	SchemeGCS   = "gs"
	SchemeAzure = "azblob"
)

// Objects accesses the objects of a bucket by their full names. An error from the store, or a missing response, is a *Failure.
type Objects interface {
	Store
	Locks
}

// Store has the operations that every kind of store supports.
type Store interface {
	// Write writes an object, all of it or nothing.
	Write(ctx context.Context, name string, data []byte) error
	// Read reads an object. It tells take how many bytes that will be as soon as it knows.
	Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error)
	// Remove removes an object.
	Remove(ctx context.Context, name string) error
	// List lists a page of the names that begin with prefix, from where the last page said. With folders, all names that
	// are the same up to the next slash are one folder.
	List(ctx context.Context, prefix string, folders bool, from []byte) (Page, error)
}

// A Page is a part of a list.
type Page struct {
	Files []File `json:"files"`
	// Folders end with a slash.
	Folders []string `json:"folders"`
	// Next is where the next page begins; empty after the last one.
	Next []byte `json:"next"`
}

// A File is an object in a list.
type File struct {
	Name    string    `json:"name"`
	Written time.Time `json:"written"`
	Bytes   int64     `json:"bytes"`
	// Archived is true if the object's storage class is offline.
	Archived bool `json:"archived,omitempty"`
}

// A Failure is what a store has not done, in the same words for all stores.
type Failure struct { //nolint:errname // buckets.Failure reads better than buckets.Error
	// Text is what the store's library says.
	Text string `json:"text"`
	// Status is that of HTTP; 0 if there was no answer.
	Status int `json:"status"`
	// Code is the store's word for it, and Message its sentence. A store may have neither.
	Code    string `json:"code"`
	Message string `json:"message"`
	// Interrupted says that the connection could not be made, or broke. Network says how, if that is known.
	Interrupted bool   `json:"interrupted"`
	Network     string `json:"network"`
	// UnknownHost says that the store's name has no address.
	UnknownHost bool `json:"unknown_host"`
	// Unauthenticated says that the credentials were refused before the store was asked.
	Unauthenticated bool `json:"unauthenticated"`
}

func (f *Failure) Error() string { return f.Text }

// Credentials says where a kind of store gets its credentials from.
func Credentials(scheme string) string {
	switch scheme {
	case SchemeS3:
		return "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give this machine a role"
	case SchemeGCS:
		return "set GOOGLE_APPLICATION_CREDENTIALS, or run 'gcloud auth application-default login'"
	default:
		return "set AZURE_STORAGE_ACCOUNT with AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, or run 'az login'"
	}
}
