package syncutil

import "sync"

// This file has locks that may be held while their holder waits for the network or a timer. Under testing/synctest,
// virtual time stands still while a goroutine waits for a sync.Mutex or a sync.Once. A holder that is waiting for a
// timer would then never release the lock. Virtual time does advance while a goroutine waits for one of this package's
// locks.

// LongMutex is a mutual exclusion lock. Its zero value is unlocked.
type LongMutex struct {
	mu       sync.Mutex
	unlocked sync.Cond
	held     bool
}

// Lock waits until the mutex is free, and locks it.
func (m *LongMutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unlocked.L == nil {
		m.unlocked.L = &m.mu
	}
	for m.held {
		m.unlocked.Wait()
	}
	m.held = true
}

// Unlock unlocks the mutex.
func (m *LongMutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = false
	m.unlocked.Signal()
}

// OnceValue is like [sync.OnceValue].
func OnceValue[T any](f func() T) func() T {
	var m LongMutex
	once := sync.OnceValue(f)
	return func() T {
		m.Lock()
		defer m.Unlock()
		return once()
	}
}

// Gate admits any number of users until it is closed. Its zero value is open.
type Gate struct {
	mu     sync.Mutex
	closed bool
	users  sync.WaitGroup
}

// Enter admits a user, who must call Leave. It returns false if the gate is closed.
func (g *Gate) Enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.users.Add(1)
	}
	return !g.closed
}

// Leave ends a use that Enter has admitted.
func (g *Gate) Leave() { g.users.Done() }

// Close refuses further users, and waits until the current ones have left.
func (g *Gate) Close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.users.Wait()
}
