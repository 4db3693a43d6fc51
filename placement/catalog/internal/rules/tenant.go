package rules

import (
	"fmt"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// RefOf returns a tenant's name and number.
func RefOf(id tenancy.TenantID, r *internalv1.TenantRecord) tenancy.TenantRef {
	return tenancy.TenantRef{ID: id, Number: tenancy.TenantNumber(r.GetNumber())}
}

// Restoring reports whether a tenant has an unfinished restore.
func Restoring(r *internalv1.TenantRecord) bool {
	return r.GetRestore() != nil && !r.GetRestore().GetDone()
}

// WrongState rejects an operation that the tenant's state does not allow.
func WrongState(id tenancy.TenantID, r *internalv1.TenantRecord) error {
	state := "active"
	if r.GetState() == internalv1.TenantState_TENANT_STATE_DELETING {
		state = "being deleted"
	} else if r.GetState() == internalv1.TenantState_TENANT_STATE_SUSPENDED {
		state = "suspended"
	}
	return &tenancy.WrongStateError{What: fmt.Sprintf("the tenant %q", id), State: state}
}

// SetProtection updates the records of a namespace and its tenant. The caller must write both.
func SetProtection(owner *internalv1.TenantRecord, ns *internalv1.NamespaceRecord, on bool) {
	switch {
	case on == ns.GetDeletionProtection():
	case on:
		owner.ProtectedNamespaces++
	default:
		owner.ProtectedNamespaces--
	}
	ns.DeletionProtection = on
}

// IsProtected reports whether a tenant or any of its namespaces has deletion protection.
func IsProtected(r *internalv1.TenantRecord) bool {
	return r.GetDeletionProtection() || r.GetProtectedNamespaces() > 0
}

// CheckTenantUnprotected returns an error if a tenant or any of its namespaces has deletion protection.
func CheckTenantUnprotected(id tenancy.TenantID, r *internalv1.TenantRecord) error {
	switch {
	case r.GetDeletionProtection():
		return protectedError(fmt.Sprintf("the tenant %q has deletion protection", id), fmt.Sprintf("turn it off first with `flotilla tenant unprotect %s`", id))
	case r.GetProtectedNamespaces() > 0:
		return protectedError(fmt.Sprintf("the tenant %q has deletion protection on %d of its namespaces", id, r.GetProtectedNamespaces()),
			fmt.Sprintf("find them with `flotilla namespace list --tenant %s`, and turn it off with `flotilla namespace unprotect`", id))
	}
	return nil
}

// CheckUnprotected returns an error if a namespace has deletion protection.
func CheckUnprotected(name string, r *internalv1.NamespaceRecord) error {
	if !r.GetDeletionProtection() {
		return nil
	}
	return protectedError(fmt.Sprintf("the namespace %q has deletion protection", name), fmt.Sprintf("turn it off first with `flotilla namespace unprotect %s`", name))
}

func protectedError(what, advice string) error {
	return &refusal.Error{Reason: flotillav1.Reason_REASON_DELETION_PROTECTED, Code: codes.FailedPrecondition, Message: what, Advice: advice}
}

// CheckProtectable returns an error if deletion protection would have no effect.
func CheckProtectable(id tenancy.TenantID, r *internalv1.TenantRecord) error {
	if r.GetState() == internalv1.TenantState_TENANT_STATE_DELETING {
		return WrongState(id, r)
	}
	return nil
}
