package joinsecret

import (
	"crypto/hpke"
	"errors"
	"fmt"
)

// handoverPurpose binds a ciphertext to this use.
const handoverPurpose = "flotilla join secret: handover"

// Generate saves a new cluster secret, and returns its ID. Later calls return the same secret, so that retries do not fill the file.
func (k *Keyring) Generate() (id string, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.generated == nil {
		k.generated = generate(true)
	}
	return k.generated.id(), k.keep(k.generated)
}

// Share encrypts the cluster secret with an ID for the node that has published recipient. The connection may use plaintext, and the
// caller may be anyone.
func (k *Keyring) Share(id string, recipient []byte) ([]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.find(id)
	if s == nil || !s.ofCluster { // J1
		return nil, errors.New("this node cannot share the join secret " + id)
	}
	public, err := k.recipient.KEM().NewPublicKey(recipient)
	if err != nil {
		return nil, fmt.Errorf("read the key of the join secret's recipient: %w", err)
	}
	return hpke.Seal(public, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(handoverPurpose), s.random)
}

// Receive saves the result of another node's Share, if it is the secret with the given ID.
func (k *Keyring) Receive(id string, encrypted []byte) error {
	random, err := hpke.Open(k.recipient, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(handoverPurpose), encrypted)
	if err != nil {
		return fmt.Errorf("decrypt the join secret: %w", err)
	}
	s := &secret{random: random, ofCluster: true}
	if s.id() != id {
		return fmt.Errorf("received the join secret %s instead of %s", s.id(), id)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.keep(s)
}

// keep saves a cluster secret in the file, so that it outlasts the data directory. If the file is not writable, the copy has to do.
func (k *Keyring) keep(s *secret) error {
	if k.find(s.id()) != nil {
		return nil
	}
	err := errNoFile
	if k.cfg.File != "" {
		if _, err = addToFile(k.cfg.File, s, func(list []*secret) bool { return find(list, s.id()) != nil }); err == nil {
			k.inFile = append(k.inFile, s)
			return nil
		}
	}
	if copyErr := k.saveCopy(s); copyErr != nil {
		return fmt.Errorf("save the join secret: %w", errors.Join(err, copyErr))
	}
	k.cfg.Log.Warn("the cluster's join secret is only in the data directory: set --join-secret-file to a copy of it on another volume",
		"copy", k.copyPath(), "err", err)
	return nil
}
