package secrets

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// rootKeysMax limits the keys in a file, because every node's record lists their IDs.
const rootKeysMax = 8

// RootKeys wrap master keys, and are never stored in a data directory. A nil *RootKeys has no keys.
type RootKeys struct{ keys []*Key }

// A MissingRootKeyError means that a master key requires a root key that this node does not have.
type MissingRootKeyError struct{ ID string }

func (e *MissingRootKeyError) Error() string { return "this node does not have the root key " + e.ID }

// Lines returns the lines of a key file with their numbers. It omits blank lines, surrounding space, and comments that start with #.
func Lines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for i, line := range strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n") {
			line, _, _ = strings.Cut(line, "#")
			// Concatenated files can have a byte order mark on any line.
			if line = strings.TrimSpace(bom.DecodeString(line)); line != "" && !yield(i+1, line) {
				return
			}
		}
	}
}

// DecodeKey decodes KeyBytes bytes from base64 or hexadecimal.
func DecodeKey(text string) (random []byte, ok bool) {
	random, err := hex.DecodeString(text)
	if err != nil {
		random, err = base64.RawStdEncoding.DecodeString(strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimSuffix(text, "=")))
	}
	return random, err == nil && len(random) == KeyBytes
}

// ParseRootKeys reads one key from each of the Lines. Its errors never quote the text.
func ParseRootKeys(text string) (*RootKeys, error) {
	r := &RootKeys{}
	for number, line := range Lines(text) {
		random, ok := DecodeKey(line)
		if !ok {
			return nil, fmt.Errorf("line %d is not a key: expected %d bytes in base64 or hexadecimal, one key per line", number, KeyBytes)
		}
		key, err := NewKey(random)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(r.IDs(), key.id) {
			r.keys = append(r.keys, key)
		}
		if len(r.keys) > rootKeysMax {
			return nil, fmt.Errorf("the file contains more than %d keys", rootKeysMax)
		}
	}
	if len(r.keys) == 0 {
		return nil, errors.New("the file contains no key")
	}
	return r, nil
}

// IDs identifies the keys, in the order of their file.
func (r *RootKeys) IDs() (ids []string) {
	if r != nil {
		for _, key := range r.keys {
			ids = append(ids, key.id)
		}
	}
	return ids
}

// Wrap returns the stored form of a master key: the root key's ID, followed by the ciphertext. If id is empty, the stored form
// is the master key itself. The error is a *MissingRootKeyError.
func (r *RootKeys) Wrap(id, purpose string, master []byte) ([]byte, error) {
	if id == "" {
		return master, nil
	}
	key, err := r.find(id)
	if err != nil {
		return nil, err
	}
	return append([]byte(id), key.Encrypt(purpose, master)...), nil
}

// Unwrap reverses Wrap. Its errors include *MissingRootKeyError.
func (r *RootKeys) Unwrap(purpose string, stored []byte) ([]byte, error) {
	id := WrappedWith(stored)
	if id == "" {
		return stored, nil
	}
	key, err := r.find(id)
	if err != nil {
		return nil, err
	}
	return key.Decrypt(purpose, stored[len(id):])
}

// WrappedWith returns the ID of the root key in the stored form of a master key, or "" if the master key is not wrapped.
func WrappedWith(stored []byte) string {
	if len(stored) <= KeyBytes {
		return ""
	}
	return string(stored[:hex.EncodedLen(idBytes)])
}

func (r *RootKeys) find(id string) (*Key, error) {
	if i := slices.Index(r.IDs(), id); i >= 0 {
		return r.keys[i], nil
	}
	return nil, &MissingRootKeyError{id}
}
