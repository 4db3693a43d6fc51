// Package demo implements `flotilla demo`: three nodes in one process, and six scenes that use them through the
// Go SDK.
//
// A scene makes calls, narrates them, and gives the stage a function that draws its state. Everything on screen
// comes from the cluster or from the scene's own clients. Scenes wait for conditions, and never depend on the
// pauses that the stage adds on a terminal. A scene fails if the cluster violates the guarantee that it
// demonstrates.
//
//   - demo.go orders the scenes, and has the first and last slides.
//   - cluster.go starts, kills and queries the nodes.
//   - stage.go handles waiting and narration. screen.go writes slides to a terminal or file, and draw.go draws
//     boxes and bars.
//   - config.go, discovery.go, election.go, schedule.go, queue.go and lock.go are the scenes. claims.go has
//     their shared code for leases and wait queues.
//
// `make picture-demo` records a real run to docs/pictures/demo.svg.
package demo
