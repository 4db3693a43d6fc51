package e2e

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestOperatorCommands covers a tenant's lifecycle through the CLI, including operator mistakes.
func TestOperatorCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		for _, tt := range []struct {
			args string
			code int
			want string // expected in stdout, or in stderr if the command fails
		}{
			{args: "tenant create acme --plan free --description customer", want: "flk_"},
			{args: "tenant create acme", code: failed, want: "already exists"},
			{args: "tenant create Acme", code: usage, want: "a-z"},
			{args: "tenant create flotilla-x", code: usage, want: "tenant"},
			{args: "tenant create beta --plan gold", code: usage, want: "free, standard, unlimited"},
			{args: "tenant create beta --weight 101", code: usage, want: "1 to 100"},
			{args: "tenant create beta --limit nonsense=1", code: usage, want: "expected one of batch_operations_max"},
			{args: "tenant create beta --limit keys_max=-1", code: usage, want: "whole number"},
			{args: "tenant create beta --without-key -o json", want: `"name":"beta"`},
			{args: "tenant list", want: "acme"},
			{args: "tenant list -o json", want: `"plan":"free"`},
			{args: "tenant get acme", want: "stored_bytes_max         67108864"},
			{args: "tenant get nobody", code: notFound, want: "tenant"},
			{args: "tenant get acme", want: "\nnumber "},
			{args: "tenant list --removed", want: "NUMBER  NAME"},
			{args: "tenant usage acme", want: "total"},
			{args: "tenant usage", code: usage, want: "--number"},
			{args: "tenant usage acme --number 1", code: usage, want: "--number"},
			{args: "tenant usage --number 999", code: notFound, want: "flotilla tenant list --removed"},
			{args: "tenant set-limits acme --limit keys_max=5 --weight 3", want: "keys_max                 5 *"},
			{args: "tenant set-limits acme --plan standard", want: "keys_max                 5 *"},
			{args: "tenant set-limits acme --clear", want: "keys_max                 5000000\n"},
			{args: "tenant set-limits acme", code: usage, want: "nothing to set"},
			{args: "tenant set-limits acme --plan gold", code: usage, want: "unknown plan"},
			{args: "namespace create --tenant acme staging live", want: "staging\nlive\n"},
			{args: "namespace create --tenant acme staging", code: failed, want: "already exists"},
			{args: "namespace create --tenant nobody a", code: notFound, want: "tenant"},
			{args: "namespace list --tenant acme", want: "live"},
			{args: "namespace delete --tenant acme live", want: "live is deleted"},
			{args: "namespace delete --tenant acme live", code: notFound, want: "namespace"},
			{args: "key create --tenant acme --allow read,watch:default:config/ --description reader --expires 1h", want: "flk_"},
			{args: "key create --tenant acme --allow fly", code: usage, want: `unknown action "fly"`},
			{args: "key create --tenant acme --expires -1h", code: usage, want: "invalid --expires -1h0m0s"},
			{args: "key list --tenant acme", want: "read,watch:default:config/"},
			{args: "key revoke --tenant acme aaaaaaaaaaaaaaaa", code: notFound, want: "no API key with this ID: `flotilla key list` lists the keys of the tenant"},
			{args: "key revoke --tenant acme nonsense", code: usage, want: "not an API key ID: see `flotilla key list`"},
			{args: "key list --tenant nobody", code: notFound, want: "tenant"},
			{args: "tenant suspend acme", want: "acme is suspended\n"},
			{args: "tenant resume acme", want: "acme is resumed\n"},
			{args: "tenant delete beta --grace 1h", want: "beta is deleted: deleting until"},
			{args: "tenant suspend beta", code: failed, want: "being deleted"},
			{args: "tenant resume beta", want: "beta is resumed\n"},
			{args: "tenant delete beta --grace 9000h", code: usage, want: "90 days"},
			{args: "operator create eve --role viewer --expires 1h", want: "flo_eve_"},
			{args: "operator create eve", code: failed, want: "already exists"},
			{args: "operator create late --expires -1h", code: usage, want: "invalid --expires -1h0m0s"},
			{args: "operator create mallory --role king", code: usage, want: "viewer, operator or owner"},
			{args: "operator list", want: "bootstrap  owner"},
			{args: "operator delete bootstrap", code: failed, want: "last owner credential"},
			{args: "operator delete nobody", code: notFound, want: "no operator"},
			{args: "operator delete eve", want: "eve is deleted"},
			{args: "audit list --tenant acme", want: "operator:bootstrap"},
			{args: "audit list --actor operator:bootstrap", want: "Z  operator:bootstrap"},
			{args: "audit list --actor operator:nobody", want: "DETAIL\n"},
			{args: "audit list --actor nobody", code: usage, want: "start with one of operator:, key:, issuer:, user:, node:"},
			{args: "audit list --limit 1 -o json", want: `"act":"AdminService.DeleteOperator"`},
			{args: "audit list --since 1h --limit 0", code: usage, want: "at least 1"},
			{args: "node remove nobody", code: notFound, want: "no such node"},
			{args: "tenant list --operator-token-file /nonexistent", code: usage, want: "no such file"},
		} {
			result := node.Home.Run(t, strings.Split(tt.args, " ")...)
			require.Equal(t, tt.code, result.Code, "%s\nstdout %s\nstderr %s", tt.args, result.Stdout, result.Stderr)
			if tt.code == done {
				require.Contains(t, result.Stdout, tt.want, tt.args)
			} else {
				require.Contains(t, result.Stderr, tt.want, tt.args)
			}
		}
		for _, tt := range []struct{ plan, limit, holds string }{
			{"standard", "connections_max=0", "connections_max now follows the standard plan: 2000"},
			{"standard", "connections_max=plan", "connections_max now follows the standard plan: 2000"},
			{"unlimited", "requests_per_second=0", "requests_per_second now follows the unlimited plan: none"},
		} {
			result := node.Home.Run(t, "tenant", "set-limits", "acme", "--plan", tt.plan, "--limit", tt.limit)
			require.Equal(t, "flotilla: "+tt.holds+"\n", result.Stderr)
		}
	})
}
