// Package waitlock has a mutex for code that holds it while it waits for a timer, the network or Raft.
//
// Waiting for a sync.Mutex stops the fake clock of testing/synctest, so its holder would wait forever in
// the in-process cluster tests. Waiting for this mutex does not.
package waitlock

import "sync"

// A Mutex is a mutual exclusion lock that serves waiters in order. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock waits until the mutex is free, and locks it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock unlocks the mutex.
func (m *Mutex) Unlock() { <-m.held }
