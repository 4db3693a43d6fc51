package cmdline

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// ParseRanges splits text into IP addresses and CIDR ranges, which commas or white space separate. # starts a comment.
// Empty text is an error, because an unset shell variable must not allow every address.
func ParseRanges(text string) (ranges []string, err error) {
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line, _, _ = strings.Cut(line, "#")
		for entry := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
			if entry = bom.DecodeString(entry); entry == "" { // the text may combine several files
				continue
			}
			if ranges = append(ranges, entry); len(ranges) > allowlist.RangesMax {
				return nil, fmt.Errorf("too many ranges: the limit is %d", allowlist.RangesMax)
			}
		}
	}
	if len(ranges) == 0 {
		return nil, errors.New("expected at least one IP address or CIDR range")
	}
	_, err = allowlist.Parse(ranges)
	return ranges, err
}

// BindAllowFrom adds --allow-from, which sets the allow-list of something new.
func BindAllowFrom(cmd *cobra.Command, ranges *[]string) {
	cmd.Flags().Var(Value("ranges", "", func(text string) error {
		more, err := ParseRanges(text)
		*ranges = append(*ranges, more...)
		return err
	}), "allow-from", "accept requests only from these comma-separated IP addresses or CIDR ranges; can be repeated")
}
