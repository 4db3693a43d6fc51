// Package sqs tests SQS's protocol with the clients of others: AWS's SDKs for Go and JavaScript, which speak JSON, and Debian's
// botocore, which speaks the query form. Each runs the same table of what Amazon documents. `make test-integration` installs them.
package sqs
