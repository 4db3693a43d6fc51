// Package admin serves AdminService for operators and TenantService for tenant administrators. The administration
// type implements the operations that they share.
//
// An administrative action and its audit log entry are one catalog transaction. A table in service.go gives the
// role that each operator procedure requires. Unlisted procedures are always rejected.
package admin
