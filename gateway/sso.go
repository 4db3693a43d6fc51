package gateway

import "github.com/flotillakv/flotilla/gateway/services/sso"

type (
	// SSO signs people in with OpenID Connect, and verifies their sessions.
	SSO = sso.Service
	// SSOConfig configures an SSO.
	SSOConfig = sso.Config
)

// NewSSO returns an SSO, which all ports of a node share.
func NewSSO(cfg SSOConfig) *SSO { return sso.New(cfg) }
