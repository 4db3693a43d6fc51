// Package tenants manages tenants and their credentials.
//
// The [Registry] creates tenants, and changes their limits and states. [Credentials] manages their API keys, OIDC issuers and
// allow-lists. Both look up records through the cache, because every request needs them.
package tenants
