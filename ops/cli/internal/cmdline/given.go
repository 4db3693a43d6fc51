package cmdline

import "github.com/spf13/pflag"

// CopyIfGiven stores a flag's value in a setting if the user gave that flag. A `set` command keeps all other settings.
func CopyIfGiven[T any](f *pflag.FlagSet, name string, setting *T, value T) {
	if f.Changed(name) {
		*setting = value
	}
}
