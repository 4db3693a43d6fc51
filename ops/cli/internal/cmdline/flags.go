package cmdline

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

// Value returns a flag value that set parses. The help shows kind as its type and initial as its default.
func Value(kind, initial string, set func(text string) error) pflag.Value {
	return &funcValue{kind, initial, set}
}

type funcValue struct {
	kind, text string
	set        func(string) error
}

func (v *funcValue) String() string { return v.text }

func (v *funcValue) Type() string { return v.kind }

func (v *funcValue) Set(text string) error {
	v.text = text
	return v.set(text)
}

// BindFence adds --fence LOCK:TOKEN. The lock name may contain colons.
func BindFence(f *pflag.FlagSet, fence **flotilla.Fence) {
	f.Var(Value("lock:token", "", func(text string) error {
		lock, number, _ := strings.CutLast(text, ":")
		token, err := strconv.ParseUint(number, 10, 64)
		if lock == "" || err != nil {
			return errors.New("expected a lock and its fencing token, such as reports:7")
		}
		*fence = &flotilla.Fence{Lock: lock, Token: token}
		return nil
	}), "fence", "write only while the lock is held with this fencing token, as LOCK:TOKEN")
}

// BindYes adds --yes to a command that prompts for confirmation.
func BindYes(cmd *cobra.Command) *bool {
	yes := cmd.Flags().Bool("yes", false, "skip the confirmation prompt (scripts are never prompted)")
	config.OnCommandLine(cmd.Flags(), "yes")
	return yes
}

// BindIfVersion adds --if-version to a command that changes a tenant setting. shownBy says where to find the version.
func BindIfVersion(cmd *cobra.Command, version **uint64, shownBy string) {
	cmd.Flags().Var(Value("version", "", func(text string) error {
		n, err := Number(64, "%q is not a version")(text)
		*version = &n
		return err
	}), "if-version", "fail unless the setting still has this version, as shown by "+shownBy)
	config.OnCommandLine(cmd.Flags(), "if-version")
}

// BindPrefix adds --prefix to a list command.
func BindPrefix(cmd *cobra.Command, things string) *string {
	prefix := cmd.Flags().String("prefix", "", "list only "+things+" with this name prefix")
	config.OnCommandLine(cmd.Flags(), "prefix")
	return prefix
}

// ByteSize is a flag for a number of bytes, such as 300MiB.
type ByteSize uint64

// ByteUnits returns the names of the units, each 1024 times the previous one.
func ByteUnits() []string { return []string{"B", "KiB", "MiB", "GiB", "TiB"} }

// String implements pflag.Value.
func (b *ByteSize) String() string {
	value, i := uint64(*b), 0
	for ; i < len(ByteUnits())-1 && value >= 1024 && value%1024 == 0; i++ {
		value /= 1024
	}
	return strconv.FormatUint(value, 10) + ByteUnits()[i]
}

// Set implements pflag.Value.
func (b *ByteSize) Set(text string) error {
	digits := strings.TrimRight(text, "BKMGTikmgtb")
	unit := strings.ToLower(strings.TrimPrefix(text, digits))
	value, err := strconv.ParseFloat(digits, 64)
	i := slices.IndexFunc(ByteUnits(), func(name string) bool {
		name = strings.ToLower(name)
		return unit == name || unit == name[:1] && unit != "b"
	})
	if unit == "" {
		i = 0
	}
	if err != nil || i < 0 || !(value >= 0 && value*float64(uint64(1)<<(10*i)) <= 1<<50) {
		return errors.New("expected a size such as 300MiB or 2GiB")
	}
	*b = ByteSize(value * float64(uint64(1)<<(10*i)))
	return nil
}

// Type implements pflag.Value.
func (b *ByteSize) Type() string { return "bytes" }

// duration is a duration flag that also accepts days, weeks and plain seconds.
type duration struct{ pflag.Value }

// Set implements pflag.Value.
func (d duration) Set(text string) error {
	parsed, err := timespan.Parse(text)
	if err != nil {
		return err
	}
	return d.Value.Set(parsed.String())
}

// ExtendDurations makes all duration flags accept the syntax of package timespan.
func ExtendDurations(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "duration" {
			f.Value = duration{f.Value}
			if f.DefValue == "0s" {
				f.DefValue = "0" // the help omits a default of 0
			}
		}
	})
}

// PastTime is a flag for a time in the past, given as a date and time or as a duration before now.
type PastTime struct {
	time.Time
	// Ago is 0 unless the time was given relative to now.
	Ago time.Duration
}

// timeLayouts are the accepted formats. A time without a zone is local.
//
//nolint:gochecknoglobals // a read-only table
var timeLayouts = []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"}

// String implements pflag.Value.
func (m *PastTime) String() string {
	if m.IsZero() {
		return ""
	}
	return m.Format(time.RFC3339)
}

// Type implements pflag.Value.
func (*PastTime) Type() string { return "time" }

// Set implements pflag.Value.
func (m *PastTime) Set(text string) error {
	text = strings.TrimSpace(text)
	if ago, err := timespan.Parse(strings.TrimSpace(strings.TrimSuffix(text, "ago"))); err == nil && ago > 0 {
		m.Time, m.Ago = time.Now().Add(-ago), ago
		return nil
	}
	day, rest, hasTime := strings.Cut(strings.ToUpper(text), " ")
	if hasTime {
		day += "T" + strings.ReplaceAll(rest, " ", "")
	}
	if local, isUTC := strings.CutSuffix(day, "UTC"); isUTC {
		day = local + "Z"
	}
	for _, layout := range timeLayouts {
		if at, err := time.ParseInLocation(layout, day, time.Local); err == nil {
			m.Time, m.Ago = at, 0
			return nil
		}
	}
	return fmt.Errorf("invalid time %q: expected a time such as 2026-12-20T11:42:00Z, or 2h for two hours ago", text)
}

// ParseTime parses the RFC 3339 value of a flag. If text is empty, it leaves the time unchanged.
func ParseTime(flag, text string, to *time.Time) (err error) {
	if text == "" {
		return nil
	}
	if *to, err = time.Parse(time.RFC3339, text); err != nil {
		return exit.Usagef("invalid --%s %q: expected a time such as 2030-01-31T08:00:00Z", flag, text)
	}
	return nil
}

// Expiry converts the duration of --expires to a timestamp. It returns nil for 0.
func Expiry(after time.Duration) (*timestamppb.Timestamp, error) {
	switch {
	case after < 0:
		return nil, exit.Usagef("invalid --expires %s: expected a positive duration such as 720h", after)
	case after == 0:
		return nil, nil //nolint:nilnil // nil means not set
	}
	return timestamppb.New(time.Now().Add(after)), nil
}
