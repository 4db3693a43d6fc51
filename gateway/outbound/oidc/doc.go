// Package oidc fetches and caches the public keys of tenants' OpenID Connect issuers. Tenants control the URLs,
// so it rejects private addresses and large documents, and rate-limits requests to each issuer.
package oidc
