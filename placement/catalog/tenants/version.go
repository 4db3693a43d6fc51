package tenants

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// The version of a setting is a hash of its value, like an HTTP entity tag. It needs no storage, survives a restore,
// and does not change with the other settings in the same record.

// ListVersion returns the version of an allow-list or a list of origins.
func ListVersion(list []string) uint64 { return versionOf(&flotillav1.AllowList{Ranges: list}) }

// IssuerVersion returns the version of an issuer, or 0 for nil.
func IssuerVersion(issuer *flotillav1.Issuer) uint64 {
	if issuer == nil {
		return 0
	}
	return versionOf(issuer)
}

// LimitsVersion returns the version of the tenant's plan, limit overrides and weight.
func (t *Tenant) LimitsVersion() uint64 {
	return versionOf(&internalv1.TenantRecord{Plan: t.Plan, Limits: cmp.Or(t.Own, &flotillav1.Limits{}), Weight: uint32(t.Weight)})
}

// versionOf returns a nonzero hash that a JavaScript number can hold.
func versionOf(setting proto.Message) uint64 {
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(setting) // it was decoded from a request or a record
	hash := sha256.Sum256(encoded)
	return binary.BigEndian.Uint64(hash[:])>>12 + 1
}

// checkVersion enforces a precondition, unless expected is nil.
func checkVersion(setting string, expected *uint64, current uint64) error {
	if expected == nil || *expected == current {
		return nil
	}
	what := "someone else has changed " + setting + " since it was read"
	if *expected == 0 {
		what = setting + " already exists"
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, Message: what,
		Advice: "nothing was changed, read it again and repeat your change", Metadata: refusal.Metadata{"version": current},
	}
}
