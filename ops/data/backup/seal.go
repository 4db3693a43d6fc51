package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// Keys encrypts and decrypts backup files with age (age-encryption.org). The zero value does neither.
type Keys struct {
	// To holds the public keys to encrypt to.
	To []age.Recipient
	// With holds the private keys to decrypt with.
	With []age.Identity
}

// sealedHeader is the prefix of every age-encrypted file.
const sealedHeader = "age-encryption.org/"

// ErrNoKey means that no private key matches an encrypted file.
var ErrNoKey = errors.New("the file is encrypted, and no private key in --identity matches")

// Seal encrypts a file, unless there are no public keys.
func (k Keys) Seal(data []byte) ([]byte, error) {
	if len(k.To) == 0 {
		return data, nil
	}
	var file bytes.Buffer
	w, err := age.Encrypt(&file, k.To...)
	if err == nil {
		err = errors.Join(yield.Write(w, data), w.Close())
	}
	if err != nil {
		return nil, fmt.Errorf("encrypt a backup file: %w", err)
	}
	return file.Bytes(), nil
}

// Unseal decrypts a file if it is encrypted. It returns ErrNoKey if no key matches.
func (k Keys) Unseal(file []byte) ([]byte, error) {
	if !bytes.HasPrefix(file, []byte(sealedHeader)) {
		return file, nil
	}
	if len(k.With) == 0 {
		return nil, ErrNoKey
	}
	r, err := age.Decrypt(bytes.NewReader(file), k.With...)
	if _, foreign := errors.AsType[*age.NoIdentityMatchError](err); foreign {
		return nil, ErrNoKey
	}
	if err != nil {
		return nil, fmt.Errorf("decrypt a backup file: %w", err)
	}
	return io.ReadAll(r)
}

// recipients returns the public keys as text, to help operators find the private keys. Post-quantum keys are
// truncated, because they have 2,000 characters.
func (k Keys) recipients() (names []string) {
	for _, key := range k.To {
		name := fmt.Sprint(key)
		if len(name) > 70 {
			name = name[:40] + "..."
		}
		names = append(names, name)
	}
	return names
}

// sameAs reports whether a backup is encrypted to exactly these keys. Only such a backup can be a base.
// Otherwise a restore would also need the old private key, or unchanged data would stay unencrypted.
func (k Keys) sameAs(m *Manifest) bool {
	return slices.Equal(slices.Sorted(slices.Values(k.recipients())), slices.Sorted(slices.Values(m.EncryptedTo)))
}

const (
	publicKey  = "age1"
	privateKey = "AGE-SECRET-KEY-"
)

// ReadRecipients parses public keys. Each text is a key or the path of a key file.
func ReadRecipients(texts []string) (keys []age.Recipient, err error) {
	for _, text := range texts {
		file, name := []byte(text), "the public key"
		if key := strings.TrimSpace(text); !strings.HasPrefix(key, publicKey) && !strings.HasPrefix(key, privateKey) {
			if file, err = os.ReadFile(text); err != nil {
				return nil, fmt.Errorf("%w: expected a public key that starts with %s, or a file of public keys", err, publicKey)
			}
			name = text
		}
		some, err := parseRecipients(file)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		keys = append(keys, some...)
	}
	if _, err := (Keys{To: keys}).Seal(nil); err != nil { // some key types cannot be combined
		return nil, err
	}
	return keys, nil
}

func parseRecipients(file []byte) ([]age.Recipient, error) {
	text := keyText(file)
	if identities, err := age.ParseIdentities(strings.NewReader(text)); err == nil {
		return nil, fmt.Errorf("a private key is only for restoring: store it elsewhere and use its public key, %s",
			publicOf(identities[0]))
	}
	keys, err := age.ParseRecipients(strings.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("%w: a public key starts with %s; create one with age-keygen", err, publicKey)
	}
	return keys, nil
}

func publicOf(identity age.Identity) string {
	switch key := identity.(type) {
	case *age.X25519Identity:
		return key.Recipient().String()
	case *age.HybridIdentity:
		return key.Recipient().String()
	default:
		return "which starts with " + publicKey
	}
}

// ReadIdentities reads private keys from files.
func ReadIdentities(paths []string) (keys []age.Identity, err error) {
	for _, path := range paths {
		if strings.HasPrefix(path, privateKey) {
			return nil, errors.New("a private key on the command line is visible to other users: save it to a file and pass the path")
		}
		file, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("read a private key: %w", err)
		}
		some, err := parseIdentities(file)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		keys = append(keys, some...)
	}
	return keys, nil
}

func parseIdentities(file []byte) ([]age.Identity, error) {
	text := keyText(file)
	if strings.HasPrefix(text, sealedHeader) || strings.HasPrefix(text, "-----BEGIN AGE ENCRYPTED FILE-----") {
		return nil, errors.New("the key itself is encrypted: decrypt it first, with age --decrypt")
	}
	keys, err := age.ParseIdentities(strings.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("%w: a private key starts with %s; use the file that age-keygen created", err, privateKey)
	}
	return keys, nil
}

// keyText normalizes a key file for age. Editors and shells may add a byte order mark or spaces, or use UTF-16.
func keyText(file []byte) string {
	lines := strings.Split(bom.DecodeString(string(file)), "\n")
	for i, line := range lines {
		lines[i] = strings.TrimSpace(line)
	}
	return strings.TrimSpace(strings.Join(lines, "\n"))
}
