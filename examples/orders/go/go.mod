module orders

go 1.27.0

replace github.com/flotillakv/flotilla => ../../..

require (
	github.com/flotillakv/flotilla v0.0.0-00010101000000-000000000000
	golang.org/x/sync v0.25.0
)

require (
	connectrpc.com/connect v1.21.1 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)
