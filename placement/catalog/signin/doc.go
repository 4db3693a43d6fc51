// Package signin manages how people sign in. [Operators] has the credentials and roles of operators. [Providers] has the single
// sign-on settings and sessions of tenants and operators, and offboards people.
package signin
