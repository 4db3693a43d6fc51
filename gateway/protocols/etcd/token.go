package etcd

import (
	"strings"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// A token is returned by Authenticate for a user name and password:
//
//	flk_<id>_<secret>@<namespace>
//
// It consists only of the API key and the namespace. Every node therefore accepts it without storing it, and it is valid as
// long as the key. A bare API key is also a token, for the namespace "default". So is a token from AuthService.ExchangeToken or
// from one of the tenant's issuers.
type token struct {
	credential string
	namespace  string
}

const tokenSeparator = "@"

// formatToken makes a token from the text of an API key.
func formatToken(key, namespace string) string { return key + tokenSeparator + namespace }

// parseToken reads a token. The error wraps tenancy.ErrUnauthenticated.
func parseToken(text string) (token, error) {
	credential, namespace, ok := strings.Cut(text, tokenSeparator)
	if !ok {
		namespace = tenancy.DefaultNamespace
	}
	if err := tenancy.ValidateName("namespace", namespace); err != nil {
		return token{}, auth.ErrMalformed
	}
	return token{credential: credential, namespace: namespace}, nil
}
