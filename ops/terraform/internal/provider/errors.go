package provider

import (
	"errors"
	"fmt"
	"strings"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// These errors are for cases that the API does not report.
var (
	errNotFound = errors.New("it does not exist")
	errExists   = errors.New("it already exists")
	errChanged  = errors.New("it was changed after the plan")
	errRotated  = errors.New("the key was rotated outside Terraform")
)

// protectedError is for an object whose deletion the cluster would reject.
func protectedError(kind, name string) error {
	return fmt.Errorf("%s %q has deletion protection: to destroy or replace it, first set deletion_protection = false and apply", kind, name)
}

// isGone reports whether the object does not exist, or the namespace or tenant that contained it.
func isGone(err error) bool {
	return errors.Is(err, errNotFound) || api.HasReason(err,
		flotillav1.Reason_REASON_TENANT_NOT_FOUND, flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND, flotillav1.Reason_REASON_API_KEY_NOT_FOUND,
		flotillav1.Reason_REASON_ISSUER_NOT_FOUND, flotillav1.Reason_REASON_PUSH_TARGET_NOT_FOUND, flotillav1.Reason_REASON_TRIGGER_NOT_FOUND)
}

// explain adapts the advice in an error to Terraform. The server recommends CLI commands and flags.
func explain(err error) string {
	switch {
	case api.HasReason(err, flotillav1.Reason_REASON_LOCKOUT):
		return fmt.Sprintf("The allow-list would lock Terraform out. Add this machine's address, %s.", api.Metadata(err, "address"))
	case api.HasReason(err, flotillav1.Reason_REASON_DELETION_PROTECTED):
		return err.Error() + "\n\nIf Terraform manages the protected object, set deletion_protection = false and apply instead."
	}
	// The arguments are not nested as they are in requests.
	return strings.TrimPrefix(strings.TrimPrefix(err.Error(), "settings."), "schedule.")
}
