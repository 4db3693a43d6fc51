// Package buckets accesses object storage without linking the cloud SDKs, which are larger than the rest of a
// node and often unused. They live in a second binary, flotilla-buckets (package clouds). This package
// implements both ends of the connection to it.
//
// program.go finds or builds the binary. client.go starts it on demand, with one end of a socket pair as file
// descriptor 3. The connection uses HTTP/2, so requests are concurrent and can be canceled. server.go handles
// them. The process exits when the connection closes: with its parent, or after an idle minute. The next
// request restarts it. It opens no port, and finds credentials in its parent's environment and files.
package buckets
