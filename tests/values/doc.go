// Package values tests that the three SDKs can share typed values and jobs without changing them.
package values
