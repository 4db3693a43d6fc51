package audit

import (
	"cmp"
	"context"
	"strings"
)

// Act describes an administrative action for the audit log.
type Act struct {
	// Actor is the caller, such as "operator:eve" or "key:acme/abcdefghijklmnop".
	Actor string
	// Address is the caller's address. It is empty for the platform's own actions.
	Address string
	// Procedure is the RPC, such as "AdminService.SuspendTenant".
	Procedure string
	// RequestID identifies the call in logs and errors.
	RequestID string
}

// ActorPlatform is the actor of automatic actions, such as removing a tenant's data after its grace period.
const ActorPlatform = "flotilla"

type actKey struct{}

// WithAct returns a context whose catalog changes are attributed to act in the audit log.
func WithAct(ctx context.Context, act Act) context.Context {
	return context.WithValue(ctx, actKey{}, act)
}

// ActorOf returns the actor that the audit log records for ctx.
func ActorOf(ctx context.Context) string {
	act, _ := ctx.Value(actKey{}).(Act)
	return cmp.Or(act.Actor, ActorPlatform)
}

// The prefixes of actors, as in tenancy.Principal.Actor.
const (
	ActorUser = "user:"
	ActorKey  = "key:"
	// actorOperator is followed by a slash only for a person.
	actorOperator = "operator:"
)

// NameIn returns the name in an actor of one kind, or "". It ignores the tenant, which a restore may have renamed.
func NameIn(actor, kind string) string {
	if !strings.HasPrefix(actor, kind) {
		return ""
	}
	_, name, _ := strings.Cut(actor, "/")
	return name
}
