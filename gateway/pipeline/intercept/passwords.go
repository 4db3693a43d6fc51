package intercept

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// passwordsKept bounds the users whose last login is remembered.
const passwordsKept = 4096

// passwords checks the passwords of etcd users. Hashing is deliberately slow, and clientv3 logs in for each
// stream, so correct passwords are cached. A wrong password evicts the entry, or guessing would be fast
// too. Safe for concurrent use.
type passwords struct {
	// slot is held while hashing. Sources get it round-robin, as tenants do for long reads, so an attacker
	// delays each other login by only one hash.
	slot *turns.Turns

	mu sync.Mutex
	// right is by salt, which changes with the password.
	right *simplelru.LRU[string, rightPassword]
}

type rightPassword struct {
	digest [sha256.Size]byte
	secret auth.PasswordSecret
}

func newPasswords() *passwords {
	right, _ := simplelru.NewLRU[string, rightPassword](passwordsKept, nil) // it fails for a size of 0 alone
	return &passwords{slot: turns.New(1), right: right}
}

// check returns the secret of a user's password, or tenancy.ErrUnauthenticated. After waiting for a slot,
// it calls admit before continuing.
func (p *passwords) check(ctx context.Context, password, address string, user *internalv1.EtcdUser, admit func() error) (auth.PasswordSecret, error) {
	salt := string(user.GetSalt())
	digest := sha256.Sum256([]byte(salt + password))
	if secret, ok := p.recall(salt, digest); ok {
		return secret, nil
	}
	return p.serialized(ctx, address, func() (auth.PasswordSecret, error) {
		if err := admit(); err != nil {
			return auth.PasswordSecret{}, err
		}
		if secret, ok := p.recall(salt, digest); ok { // the same login was ahead in the line
			return secret, nil
		}
		secret, err := auth.DeriveSecret(password, user.GetSalt())
		if err != nil {
			return secret, err
		}
		if subtle.ConstantTimeCompare(secret.Hash(), user.GetSecretHash()) != 1 {
			return auth.PasswordSecret{}, tenancy.ErrUnauthenticated
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.right.Add(salt, rightPassword{digest, secret})
		return secret, nil
	})
}

func (p *passwords) recall(salt string, digest [sha256.Size]byte) (auth.PasswordSecret, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if known, ok := p.right.Get(salt); ok && subtle.ConstantTimeCompare(known.digest[:], digest[:]) == 1 {
		return known.secret, true
	}
	p.right.Remove(salt)
	return auth.PasswordSecret{}, false
}

// serialized runs hash when no other call does. Operators have the address "".
func (p *passwords) serialized(ctx context.Context, address string, hash func() (auth.PasswordSecret, error)) (auth.PasswordSecret, error) {
	place, _ := placeOf(address) // unknown sources share a queue
	line := tenancy.TenantID(place.String())
	err := p.slot.Take(ctx, line, shards.SystemShard)
	if busy, ok := errors.AsType[*shards.BusyError](err); ok {
		busy.Queue = "logins"
	}
	if err != nil {
		return auth.PasswordSecret{}, cmp.Or(context.Cause(ctx), err)
	}
	defer p.slot.End(line)
	return hash()
}
