package term

import (
	"errors"
	"strings"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// ReadSecret reads a file, or stdin for "-", without surrounding white space.
func (e *Env) ReadSecret(path string) (string, error) {
	content, err := e.ReadFile(path, "secret")
	if err == nil {
		content, err = bom.Decode(content)
	}
	text := strings.TrimSpace(string(content))
	if err == nil && text == "" {
		err = errors.New("the file is empty")
	}
	return text, err
}
