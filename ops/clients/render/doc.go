// Package render generates files from keys, configuration documents and services, and keeps them up to date. It
// implements `flotilla template` and parts of `flotilla config run`.
//
// A change is processed in these steps:
//
//  1. follow.go receives it from the SDK, and source.go notifies the files that depend on it.
//  2. timer.go waits until changes have stopped.
//  3. execute.go runs the template (template.go), with the functions of data.go and functions.go.
//  4. file.go writes a temporary file, command.go checks it, and file.go renames it into place.
//  5. updater.go drives these steps, and runs each reload action once for all files that share it.
//
// Invariants:
//
//	W1: a file is replaced only by the complete output of a template whose dependencies were all fully loaded.
//	W2: readers see either the old or the new content, even after a crash.
//	W3: a marker file records a pending reload, from before the file is replaced until the reload succeeds.
package render
