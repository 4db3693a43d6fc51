// Package sqs runs one table of documented SQS behavior through the AWS SDKs for Go and JavaScript (JSON
// protocol) and Debian's botocore (query protocol). `make test-integration` installs them.
package sqs
