package secrets

import "slices"

// A Survey finds the keys on which the encrypted secrets of one credential depend.
type Survey struct {
	// Old lists the inherited keys that are needed.
	Old []string
	// Missing is true if a secret cannot be decrypted.
	Missing bool
}

// Add examines a secret, which may be empty. It returns the secret as encrypted with the current key, if that is possible.
func (s *Survey) Add(key *Key, scope string, encrypted []byte) []byte {
	if len(encrypted) == 0 {
		return nil
	}
	secret, id, err := key.Open(scope, encrypted)
	if err != nil {
		s.Old, s.Missing = nil, true // the credential is unusable, so it needs no key
	}
	if s.Missing || id == key.id {
		return encrypted
	}
	if !slices.Contains(s.Old, id) {
		s.Old = append(s.Old, id)
	}
	return key.Encrypt(scope, secret)
}

// Current reports whether all secrets are encrypted with the current key.
func (s *Survey) Current() bool { return !s.Missing && len(s.Old) == 0 }
