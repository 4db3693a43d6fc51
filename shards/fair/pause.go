package fair

// Ready reports whether there are items that go next: not all lines are aside.
func (q *Queue[K, T]) Ready() bool { return q.next != nil }

// Resume lets a tenant's line have its turns again, after those of all others, if it
// is aside.
func (q *Queue[K, T]) Resume(key K) {
	if l := q.queues[key]; l != nil && l.paused {
		q.resume(l)
	}
}

// ResumeFirst resumes the line that was put aside first. It returns false if none is.
func (q *Queue[K, T]) ResumeFirst() bool {
	if q.paused == nil {
		return false
	}
	q.resume(q.paused)
	return true
}

// pause takes the line whose turn it is out of the ring. It saves nothing up.
func (q *Queue[K, T]) pause(l *tenantQueue[K, T]) {
	q.next = q.next.without(l)
	l.deficit, l.served, l.paused = 0, false, true
	q.paused = q.paused.before(l)
}

func (q *Queue[K, T]) resume(l *tenantQueue[K, T]) {
	q.paused = q.paused.without(l)
	l.paused = false
	q.next = q.next.before(l)
}

// before puts a line into a ring, at its end: just before its first line, which is nil
// if it is empty. It returns the first one.
func (first *tenantQueue[K, T]) before(l *tenantQueue[K, T]) *tenantQueue[K, T] {
	if first == nil {
		l.prev, l.next = l, l
		return l
	}
	l.next, l.prev = first, first.prev
	l.prev.next, l.next.prev = l, l
	return first
}

// without takes a line out of a ring, and returns its first one then.
func (first *tenantQueue[K, T]) without(l *tenantQueue[K, T]) *tenantQueue[K, T] {
	if l.next == l {
		return nil
	}
	l.prev.next, l.next.prev = l.next, l.prev
	if first == l {
		return l.next
	}
	return first
}
