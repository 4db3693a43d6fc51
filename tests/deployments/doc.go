// Package deployments tests that a job worker in each SDK loses no work, and records no failure, when it is deployed again or the
// server restarts. The TypeScript and Python workers are in testdata.
package deployments
