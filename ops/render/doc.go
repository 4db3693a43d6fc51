// Package render keeps files current that are made from keys, configuration documents and services. It is what
// `flotilla template` does, and has the parts that `flotilla config run` shares with it.
//
// A change takes this way:
//
//  1. follow.go hears of it from the SDK, and source.go wakes the files whose templates have asked for it.
//  2. timer.go waits until changes have stopped.
//  3. execute.go runs the template (template.go), with the functions of data.go and functions.go.
//  4. file.go writes the result beside the file, command.go checks it, and file.go renames it.
//  5. keeper.go, which directs all this, reloads once for all files that share a reload.
//
// Its invariants:
//
//	W1: a file is replaced only by the whole output of a template that had a whole answer to each of its questions.
//	W2: a reader of the file sees the old or the new content, also after a crash.
//	W3: from before a file is replaced until its reload has succeeded, a mark beside it says that a reload is due.
package render
