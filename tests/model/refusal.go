package model

import "fmt"

// Kind is the reason why a request is rejected.
type Kind string

// The reasons for a rejection.
const (
	Invalid           Kind = "invalid"
	DuplicateKey      Kind = "duplicate key"
	KeyNotFound       Kind = "key not found"
	KeyExists         Kind = "key exists"
	NotANumber        Kind = "not a number"
	NumberOverflow    Kind = "the sum is too large"
	RevisionMismatch  Kind = "revision mismatch"
	Compacted         Kind = "compacted"
	Future            Kind = "in the future"
	LeaseNotFound     Kind = "lease not found"
	LeaseExists       Kind = "lease exists"
	LeaseDenied       Kind = "the lease has others' keys"
	FencingTokenStale Kind = "fencing token stale"
	KeysQuota         Kind = "too many keys"
	BytesQuota        Kind = "too many bytes"
)

// RefusalError is the error of a rejected request.
type RefusalError struct {
	// Kind is the reason for the rejection.
	Kind Kind
	// Revision is the key's mod_revision, the compact revision or the namespace's revision, depending on Kind. Not every kind sets it.
	Revision uint64
}

func (r *RefusalError) Error() string { return fmt.Sprintf("%s (%d)", r.Kind, r.Revision) }
