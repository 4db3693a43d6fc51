// Package rules holds the rules about stored records that several parts of the catalog apply, such as deletion protection and the
// stages of a move to another cluster.
package rules
