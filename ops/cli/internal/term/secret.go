package term

import (
	"errors"
	"strings"

	"github.com/flotillakv/flotilla/internal/textfile"
)

// ReadSecret reads a file, or stdin for "-", without surrounding white space.
func (e *Env) ReadSecret(path string) (string, error) {
	read := textfile.Read
	if path == "-" {
		read = func(string) ([]byte, error) { return e.ReadInput("secret") }
	}
	content, err := read(path)
	text := strings.TrimSpace(strings.TrimPrefix(string(content), "\ufeff"))
	if err == nil && text == "" {
		err = errors.New("the file is empty")
	}
	return text, err
}
