// Package audit keeps the audit log. The other parts of the catalog use a [Writer] to add an entry to the transaction that makes a
// change, so both are stored or neither is. A [Log] lists the entries for operators and for tenants.
package audit
