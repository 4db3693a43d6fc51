package term

import (
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Fprintf prints a message for people, with the texts in it as plain has them. All messages go through it, say, or tellf and
// tell, which are for those that need not arrive.
func Fprintf(w io.Writer, format string, parts ...any) error {
	escapeArgs(parts)
	_, err := fmt.Fprintf(w, format, parts...)
	return err
}

// Fprintln prints a line for people as sayf does.
func Fprintln(w io.Writer, parts ...any) error {
	escapeArgs(parts)
	_, err := fmt.Fprintln(w, parts...)
	return err
}

// Writef is Fprintf for messages whose write errors do not matter.
func Writef(w io.Writer, format string, parts ...any) { _ = Fprintf(w, format, parts...) }

// Writeln is Fprintln for messages whose write errors do not matter.
func Writeln(w io.Writer, parts ...any) { _ = Fprintln(w, parts...) }

func escapeArgs(parts []any) {
	for i, part := range parts {
		if err, ok := part.(error); ok {
			parts[i] = escapedArg(err.Error())
		} else if value := reflect.ValueOf(part); value.Kind() == reflect.String {
			parts[i] = escapedArg(value.String())
		}
	}
}

// escapedArg is a part of a message, which %q quotes as it does all texts.
type escapedArg string

// Format implements fmt.Formatter.
func (m escapedArg) Format(state fmt.State, verb rune) {
	text := string(m)
	if verb != 'q' {
		text, verb = EscapeLine(text), 's'
	}
	fmt.Fprintf(state, fmt.FormatString(state, verb), text)
}

// Escape is a text for people to read: as it is, but for commands to terminals.
func Escape(text []byte) []byte {
	return escapeWith(text, func(_ rune, encoded []byte) string {
		quoted := strconv.Quote(string(encoded))
		return quoted[1 : len(quoted)-1]
	})
}

// EscapeLine is a text within a line for people. What users call their things neither commands a terminal nor begins a line,
// which could look like one of the program's own.
func EscapeLine(text string) string {
	return strings.NewReplacer("\n", `\n`, "\t", `\t`).Replace(string(Escape([]byte(text))))
}

// EscapeJSON is the same JSON without commands to terminals.
func EscapeJSON(text []byte) []byte {
	return escapeWith(text, func(r rune, _ []byte) string { return fmt.Sprintf(`\u%04x`, r) }) // none is above U+FFFF
}

// isControl reports whether a terminal takes a character for a command to itself, or shows by it others in another
// order than they have.
func isControl(r rune) bool {
	return r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r))
}

// escapeWith is a text whose commands to terminals are escaped. What is no UTF-8 may be one as well.
func escapeWith(text []byte, escape func(r rune, encoded []byte) string) []byte {
	var shown []byte
	done := 0
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		if isControl(r) || r == utf8.RuneError && size == 1 {
			shown = append(append(shown, text[done:at]...), escape(r, text[at:at+size])...)
			done = at + size
		}
		at += size
	}
	if done == 0 {
		return text
	}
	return append(shown, text[done:]...)
}

// Quote is a key or value that is safe for a terminal and a table cell:
// quoted if it has other than printable characters.
func Quote[T string | []byte](value T) string {
	if text := string(value); !isPrintable(text) {
		return strconv.Quote(text)
	}
	return string(value)
}

func isPrintable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// ShellQuote is a path, or a key, as a shell takes it and a terminal shows it.
func ShellQuote(path string) string {
	if !isPrintable(path) {
		var word strings.Builder
		for i := range len(path) {
			if c := path[i]; c < ' ' || c > '~' || c == '\'' || c == '\\' {
				fmt.Fprintf(&word, `\x%02x`, c)
			} else {
				word.WriteByte(c)
			}
		}
		return "$'" + word.String() + "'" // bash, zsh and others read the escapes
	}
	if !strings.ContainsFunc(path, func(r rune) bool {
		return !strings.ContainsRune("/._-+@%,:", r) && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	}) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
