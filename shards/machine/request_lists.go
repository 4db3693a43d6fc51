package machine

import (
	"container/heap"

	"github.com/flotillakv/flotilla/tenancy"
)

// keptAnswer records where a response is stored, and links to the next response of the same namespace. There is one per stored
// response, so it contains no pointers that the garbage collector would have to scan.
type keptAnswer struct {
	digest requestDigest
	group  uint64 // see asked.group
	entry  uint64 // the index of the log entry whose row holds the response
	next   uint32 // the number of the namespace's next response; noAnswer for the newest
	bytes  uint32 // the size of the response, as estimated by answerBytes
}

// keptAnswers is a growable array of keptAnswer values, indexed by response number. It is allocated in blocks, because growing a
// single slice of this size would copy it repeatedly while writes are waiting.
type keptAnswers struct {
	blocks []*[answersOfBlock]keptAnswer
	count  uint32
}

const answersOfBlock = 1024

func (a *keptAnswers) at(number uint32) *keptAnswer {
	return &a.blocks[number/answersOfBlock][number%answersOfBlock]
}

// grow adds a slot for a response, and returns its number.
func (a *keptAnswers) grow() uint32 {
	number := a.count
	if a.count++; int(number/answersOfBlock) == len(a.blocks) {
		a.blocks = append(a.blocks, new([answersOfBlock]keptAnswer))
	}
	return number
}

// forgottenAnswers is the position up to which a namespace's stored responses have been evicted. It consists of a log index,
// before which all responses are evicted, and the number of evicted responses in the entry at that index.
type forgottenAnswers struct{ entry, upTo uint64 }

// noAnswer is a response number that refers to no response.
const noAnswer = 0

// responseList holds a namespace's stored responses, oldest first. An empty list is discarded and never
// reused.
type responseList struct {
	// ns is the namespace that the responses belong to. It is shardRows for responses that were stored below feature level 3,
	// because their namespace was not recorded.
	ns tenancy.NamespaceID
	portion
	tenant         *tenantResponses
	oldest, newest uint32
	// forgotten is the number of the namespace's responses that were evicted from the log entry that holds its oldest live
	// response.
	forgotten uint64
}

// tenantResponses holds the lists of a tenant's namespaces.
type tenantResponses struct {
	portion
	lists portions[*responseList]
}

// responseLists holds each namespace's list, and tracks the longest list of the tenant with the most responses.
type responseLists struct {
	byNamespace map[tenancy.NamespaceID]*responseList
	byTenant    map[TenantKey]*tenantResponses
	tenants     portions[*tenantResponses]
	numbers     digestTable
	answers     keptAnswers
	free        uint32 // the number of the first unused slot; the unused slots form a linked list
	count       int
}

func newResponseLists() responseLists {
	return responseLists{
		byNamespace: make(map[tenancy.NamespaceID]*responseList),
		byTenant:    make(map[TenantKey]*tenantResponses),
		answers:     keptAnswers{count: 1}, // number 0 is reserved for noAnswer
	}
}

// of returns a namespace's list, and creates the list if necessary. The caller must add responses to it, and then call moved to
// restore the heap order.
func (k *responseLists) of(ns tenancy.NamespaceID, tenant TenantKey) *responseList {
	one, key := k.byNamespace[ns], tenant.orNamespace(ns)
	switch {
	case one == nil:
		one = &responseList{ns: ns, key: uint64(ns)}
		k.byNamespace[ns] = one
	case one.tenant.key == uint64(key):
		return one
	default: // its tenant has become known
		k.leaveTenant(one)
	}
	if one.tenant = k.byTenant[key]; one.tenant == nil {
		one.tenant = &tenantResponses{key: uint64(key)}
		k.byTenant[key] = one.tenant
		heap.Push(&k.tenants, one.tenant)
	}
	one.tenant.count += one.count
	heap.Push(&one.tenant.lists, one)
	return one
}

// moved restores the heap order after a list's count has changed. It discards an empty list.
func (k *responseLists) moved(one *responseList) {
	if one.count > 0 {
		heap.Fix(&one.tenant.lists, one.place)
		heap.Fix(&k.tenants, one.tenant.place)
		return
	}
	k.leaveTenant(one)
	delete(k.byNamespace, one.ns)
}

func (k *responseLists) leaveTenant(one *responseList) {
	tenant := one.tenant
	heap.Remove(&tenant.lists, one.place)
	if tenant.count -= one.count; len(tenant.lists) > 0 {
		heap.Fix(&k.tenants, tenant.place)
		return
	}
	heap.Remove(&k.tenants, tenant.place)
	delete(k.byTenant, TenantKey(tenant.key))
}

// most returns the list from which to evict, and how many responses it can lose before that is another list.
func (k *responseLists) most() (one *responseList, ahead int) {
	lists := k.tenants[0].lists
	return lists[0], min(k.tenants.ahead(), lists.ahead())
}

func (k *responseLists) add(one *responseList, answer keptAnswer) {
	number := k.free
	if number == noAnswer {
		number = k.answers.grow()
	} else {
		k.free = k.answers.at(number).next
	}
	*k.answers.at(number) = answer
	k.numbers.set(number, &k.answers)
	if one.count == 0 {
		one.oldest = number
	} else {
		k.answers.at(one.newest).next = number
	}
	one.newest = number
	one.count++
	one.tenant.count++
	k.count++
}

// has reports whether a list still contains responses from the given log entry. Responses are evicted oldest first, so it only
// needs to check the oldest response.
func (k *responseLists) has(one *responseList, entry uint64) bool {
	return one.count > 0 && k.answers.at(one.oldest).entry <= entry
}

// forget evicts a list's oldest responses. It evicts at most the given number of responses, all from one log entry. It returns
// the position up to which the list is now evicted, and the size of the evicted responses.
func (k *responseLists) forget(one *responseList, most int) (f forgottenAnswers, bytes int) {
	f = forgottenAnswers{entry: k.answers.at(one.oldest).entry, upTo: one.forgotten}
	for i, a := 0, k.answers.at(one.oldest); i < min(most, one.count) && a.entry == f.entry; i, a = i+1, k.answers.at(a.next) {
		k.numbers.prefetch(a.digest)
	}
	for ; most > 0 && one.count > 0 && k.answers.at(one.oldest).entry == f.entry; most-- {
		number := one.oldest
		answer := k.answers.at(number)
		k.numbers.remove(answer.digest, &k.answers)
		bytes += int(answer.bytes)
		one.oldest = answer.next
		one.count--
		one.tenant.count--
		k.count--
		*answer = keptAnswer{next: k.free}
		k.free = number
		f.upTo++
	}
	one.forgotten = 0
	if k.has(one, f.entry) {
		one.forgotten = f.upTo
	}
	k.moved(one)
	return f, bytes
}

// firstOf returns how many of a namespace's responses in a log entry have been evicted, which is also the index of the first
// remaining one. ok is false if none remain.
func (k *responseLists) firstOf(ns tenancy.NamespaceID, entry uint64) (first uint64, ok bool) {
	one := k.byNamespace[ns]
	if one == nil || !k.has(one, entry) {
		return 0, false
	}
	if k.answers.at(one.oldest).entry < entry {
		return 0, true
	}
	return one.forgotten, true
}
