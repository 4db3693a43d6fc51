package machine

// A portion is the number of stored responses of a tenant or of a namespace.
type portion struct {
	key   uint64
	count int
	place int // the index in its portions heap
}

func (p *portion) own() *portion { return p }

// portions implements heap.Interface. The largest portion comes first. Ties go to the lowest key, so that all replicas agree.
type portions[T interface{ own() *portion }] []T

// ahead returns how much larger the largest portion is than the second largest. The result is at least 1.
func (q portions[T]) ahead() int {
	next := 0
	for _, one := range q[1:min(3, len(q))] {
		next = max(next, one.own().count)
	}
	return max(q[0].own().count-next, 1)
}

func (q portions[T]) Len() int { return len(q) }

func (q portions[T]) Less(i, j int) bool {
	a, b := q[i].own(), q[j].own()
	if a.count != b.count {
		return a.count > b.count
	}
	return a.key < b.key
}

func (q portions[T]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].own().place, q[j].own().place = i, j
}

// Push implements heap.Interface.
func (q *portions[T]) Push(one any) {
	if one, ok := one.(T); ok {
		one.own().place = len(*q)
		*q = append(*q, one)
	}
}

// Pop implements heap.Interface.
func (q *portions[T]) Pop() any {
	last := len(*q) - 1
	one := (*q)[last]
	clear((*q)[last:])
	*q = (*q)[:last]
	return one
}
