// Package sso signs people in with OpenID Connect, and verifies their sessions.
//
// A node has two roles. To the provider, it is a confidential client (provider.go). To the console and the CLI, it is
// a small OAuth 2.0 authorization server, with these endpoints under /sso/tenants/TENANT/ on the API port and under
// /sso/operators/ on the ops port:
//
//	GET  authorize   redirects to the provider (RFC 6749, with PKCE, and RFC 8252)
//	GET  callback    receives the provider's code, and redirects to the client
//	POST token       exchanges a code or a device code for a session credential
//	POST device      issues a device code (RFC 8628)
//	POST revoke      signs out (RFC 7009)
//
// Nothing is stored until the provider has identified a person. Until then, the state of a sign-in travels in
// encrypted parameters (flow.go), so any node can serve any step.
//
// A session stores claims, not permissions. They are matched against the current roles (roles.go), and are refreshed
// at the provider when the session is used (refresh.go).
//
// Throughout the package, an empty tenant means the operators.
package sso
