// Package buckets reads and writes objects in the stores of Amazon, Google and Microsoft, without linking their libraries: these
// are larger than the rest of a node, and most nodes never use them. They are in a second program, flotilla-buckets
// (package clouds), and this package has both ends of the line to it.
//
// program.go finds that program, or builds it. client.go starts it when there is something to ask, with one end of a
// socket pair as its file 3, and speaks HTTP/2 over the other end: so many requests are on their way at once, and each can be
// cancelled. server.go answers them. The program lives as long as the connection. It ends with its caller, or after a
// minute without requests, and the next request starts it again. It has no port, and sees the caller's environment and
// files, where the libraries look for credentials.
package buckets
