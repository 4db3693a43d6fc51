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

// Fprintf is fmt.Fprintf with EscapeLine applied to string and error arguments. All messages that contain user data
// must go through it or one of its variants.
func Fprintf(w io.Writer, format string, parts ...any) error {
	escapeArgs(parts)
	_, err := fmt.Fprintf(w, format, parts...)
	return err
}

// Fprintln is fmt.Fprintln with the same escaping as Fprintf.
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

// escapedArg is escaped when it is formatted, except by %q, which does its own escaping.
type escapedArg string

// Format implements fmt.Formatter.
func (m escapedArg) Format(state fmt.State, verb rune) {
	text := string(m)
	if verb != 'q' {
		text, verb = EscapeLine(text), 's'
	}
	fmt.Fprintf(state, fmt.FormatString(state, verb), text)
}

// Escape escapes control characters other than newlines and tabs.
func Escape(text []byte) []byte {
	return escapeWith(text, func(_ rune, encoded []byte) string {
		quoted := strconv.Quote(string(encoded))
		return quoted[1 : len(quoted)-1]
	})
}

// EscapeLine is like Escape, but also escapes newlines and tabs, so that user data cannot forge a line of output.
func EscapeLine(text string) string {
	return strings.NewReplacer("\n", `\n`, "\t", `\t`).Replace(string(Escape([]byte(text))))
}

// EscapeJSON returns equivalent JSON without raw control characters.
func EscapeJSON(text []byte) []byte {
	return escapeWith(text, func(r rune, _ []byte) string { return fmt.Sprintf(`\u%04x`, r) }) // none is above U+FFFF
}

// isControl reports whether r can control a terminal or reorder the displayed text.
func isControl(r rune) bool {
	return r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r))
}

// escapeWith replaces control characters and invalid UTF-8, which a terminal might also interpret.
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

// Quote makes a key or value safe for a terminal or a table cell, by quoting it if it has unprintable characters.
func Quote[T string | []byte](value T) string {
	if text := string(value); !isPrintable(text) {
		return strconv.Quote(text)
	}
	return string(value)
}

func isPrintable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// ShellQuote quotes a path or key so that it is safe to display and to paste into a shell.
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
		return "$'" + word.String() + "'" // supported by bash, zsh and others
	}
	if !strings.ContainsFunc(path, func(r rune) bool {
		return !strings.ContainsRune("/._-+@%,:", r) && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	}) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
