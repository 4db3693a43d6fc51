package tenancy

import (
	"fmt"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// AddressError means that a valid credential was used from an address that an allow-list does not contain.
type AddressError struct {
	// Address is the client's IP address.
	Address string
	// OfKey is true if the allow-list that rejected the address belongs to the API key, and false if it belongs to the tenant.
	OfKey bool
}

func (e *AddressError) Error() string {
	owner := "tenant"
	if e.OfKey {
		owner = "API key"
	}
	return fmt.Sprintf("the address %s is not on the %s's allow-list", e.Address, owner)
}

// ClientError returns the error that clients see.
func (e *AddressError) ClientError() refusal.Error {
	command := "flotilla allowlist add " + e.Address
	if e.OfKey {
		command += " --key ID" // otherwise, the command would restrict the whole tenant to this address
	}
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_ADDRESS_NOT_ALLOWED, Code: codes.PermissionDenied, Metadata: refusal.Metadata{"address": e.Address},
		Advice: "connect from an allowed network, or ask an administrator or the operator to run `" + command + "`",
	}
}
