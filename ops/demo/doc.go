// Package demo is what `flotilla demo` shows: three nodes in one process, and six scenes that use
// them through the Go SDK, as programs would.
//
// A scene acts, says what it has done, and gives the stage a function that draws its picture.
// Whatever a picture shows is an answer of the cluster, or was counted by the programs that the
// scene plays. A scene waits for the thing itself. The stage adds pauses for the eye on a
// terminal, and no scene depends on them. A scene fails if the cluster breaks the promise that it shows.
//
//   - demo.go has the order of the scenes, and the first and the last slide.
//   - cluster.go starts, kills and asks the nodes.
//   - stage.go is what scenes wait and speak through. screen.go brings slides to a terminal or a
//     file, and draw.go has the boxes and bars.
//   - config.go, discovery.go, election.go, schedule.go, queue.go and lock.go are the scenes.
//     claims.go has the leases and the lines of waiters that several of them share.
//
// The program in record makes docs/pictures/demo.svg from a real run: `make picture-demo`.
package demo
