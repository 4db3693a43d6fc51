// Package quota implements token buckets, either local (Bucket) or shared among nodes that spend in advance
// (Shared). It is pure: time is passed in as an argument.
package quota
