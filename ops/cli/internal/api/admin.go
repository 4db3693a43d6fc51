package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/internal/textfile/bom"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// opsURLDefault is the ops port of a local node. It is used when no other node is known.
const opsURLDefault = "http://127.0.0.1:7703"

// OpsURLDefaultHelp describes the default of --ops-url.
const OpsURLDefaultHelp = "(default: from the current context, or " + opsURLDefault + ")"

// OpsTimeout limits a quick request to the ops port.
const OpsTimeout = 10 * time.Second

// OpsOptions holds the flags of commands that call a node's ops port.
type OpsOptions struct {
	*target.Selector
	// URL is the value of --ops-url, or the selected URL after Resolve.
	URL string
	// Out prints the command's result.
	Out *output.Printer

	flags  *pflag.FlagSet
	caFile string
}

// BindOps adds -o and the flags that select an ops port to cmd.
func BindOps(env *term.Env, cmd *cobra.Command) *OpsOptions {
	f := cmd.Flags()
	o := &OpsOptions{Selector: target.Bind(env, cmd), Out: output.Bind(env, cmd), flags: f}
	f.StringVar(&o.URL, "ops-url", "", "comma-separated base URLs of ops ports; the first reachable node is used "+OpsURLDefaultHelp)
	f.StringVar(&o.caFile, "ca-file", "", "PEM file with the CA that signed the server's certificate (default: system CAs)")
	cmdline.ConnectionFlags.Add(f, "ops-url", "ca-file")
	return o
}

// HTTPClient returns a client for the port that Resolve selected.
func (o *OpsOptions) HTTPClient() (*HTTPClient, error) {
	trusted, err := loadCA(o.caFile)
	return newHTTPClient(trusted, o.Out.Dial), err
}

// Resolve selects the ops port by the same rules as for all other commands, so that an unrelated node on the default
// port receives neither the request nor a credential. If needed is set, it returns the target's credential file.
func (o *OpsOptions) Resolve(needed bool) (credentialFile string, err error) {
	given := o.URL != "" && (config.Typed(o.flags, "ops-url") || !o.Explicit())
	if given && !needed {
		return "", nil
	}
	to, err := o.Find()
	unknown := errors.Is(err, target.ErrNone) || err == nil && !needed && to.Stale
	if err == nil && !unknown && (!given || o.URL == to.OpsURL) {
		to, err = o.FindRunning()
	}
	switch {
	case unknown:
		to = target.Target{OpsURL: opsURLDefault}
	case err != nil:
		return "", exit.Usage(err)
	case !given && to.OpsURL == "":
		return "", exit.Usagef("%s has no ops URL: pass --ops-url to this command or to 'flotilla context set'", cmp.Or(to.Name, "the node"))
	}
	if needed && (to.OperatorFile == "" || given && o.URL != to.OpsURL) {
		return "", exit.Usage(ErrNoOperator) // never send one node's credential to another
	}
	o.URL, o.caFile = to.OpsURL, cmp.Or(o.caFile, to.CAFile)
	to.Tenant = "" // operator commands do not act as the target's tenant
	o.Announce(to)
	if !needed {
		return "", nil
	}
	return to.OperatorFile, nil
}

// status fetches and decodes the node's /status page.
func (o *OpsOptions) status(ctx context.Context, status any) error {
	if _, err := o.Resolve(false); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, OpsTimeout)
	defer cancel()
	tls, err := loadCA(o.caFile)
	if err != nil {
		return err
	}
	base, transport, err := WithFailover(o.URL, &http.Transport{TLSClientConfig: tls, Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, DialContext: o.Out.Dial})
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, base+"/status", http.NoBody)
	if err != nil {
		return exit.Usagef("--ops-url: %w", err)
	}
	client := http.Client{Transport: transport}
	response, err := client.Do(request)
	if err != nil {
		return fmt.Errorf("get node status: %w: set --ops-url to the ops port of a running node, with https and --ca-file if it uses TLS", err)
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusServiceUnavailable {
		return fmt.Errorf("get node status: %s returned %s: the node may still be starting, and its /readyz page shows why", o.URL, response.Status)
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("get node status: %s returned %s: set --ops-url to the ops port, with https and --ca-file if it uses TLS", o.URL, response.Status)
	}
	const statusBytesMax = 64 << 20
	if err := json.NewDecoder(io.LimitReader(response.Body, statusBytesMax)).Decode(status); err != nil {
		return fmt.Errorf("get node status: invalid response from %s: %w", o.URL, err)
	}
	return nil
}

// AdminOptions holds the flags of commands that need an operator credential.
type AdminOptions struct {
	*OpsOptions
	tokenFile string
}

// OperatorTokenVariable is the environment variable that holds the operator credential.
const OperatorTokenVariable = "FLOTILLA_OPERATOR_TOKEN"

// BindAdmin is BindOps with an additional flag for the operator credential.
func BindAdmin(env *term.Env, cmd *cobra.Command) *AdminOptions {
	o := &AdminOptions{OpsOptions: BindOps(env, cmd)}
	o.bindToken(cmd.Flags())
	return o
}

func (o *AdminOptions) bindToken(f *pflag.FlagSet) {
	f.StringVar(&o.tokenFile, "operator-token-file", "", "file with the operator credential (default: "+OperatorTokenVariable+" or the current context)")
	cmdline.ConnectionFlags.Add(f, "operator-token-file")
}

// ErrNoOperator means that no operator credential was found.
var ErrNoOperator = errors.New("no operator credential: set " + OperatorTokenVariable + " or use --operator-token-file; the initial credential is in operator.token in the --credentials-dir or data directory of the cluster's first node")

var errOperatorFile = errors.New("read the operator credential")

// Connect creates an admin client. Missing settings come from the current context.
func (o *AdminOptions) Connect() (AdminClient, error) {
	token, err := o.Credential()
	if err != nil {
		return nil, err
	}
	return NewAdminClient(o.URL, o.caFile, token, o.Out.Dial)
}

// NewAdminClient creates a client for a comma-separated list of ops ports.
func NewAdminClient(urls, caFile, token string, dial term.DialFunc) (AdminClient, error) {
	at, err := adminEndpoint(urls, caFile, token, dial)
	if err != nil {
		return nil, err
	}
	return adminClient{clientAt(at, adminv1connect.NewAdminServiceClient), clientAt(at, adminv1connect.NewClusterBackupServiceClient)}, nil
}

// adminClient implements AdminClient.
type adminClient struct {
	adminv1connect.AdminServiceClient
	adminv1connect.ClusterBackupServiceClient
}

// Credential selects the ops port, and returns the credential for it.
func (o *AdminOptions) Credential() (string, error) {
	token, file := "", o.tokenFile
	if o.Explicit() && !config.Typed(o.flags, "operator-token-file") {
		file = "" // the environment refers to a different cluster
	} else if file == "" {
		token, _ = o.Out.LookupEnv(OperatorTokenVariable)
	}
	ofNode, err := o.Resolve(token == "" && file == "")
	if err != nil {
		return "", err
	}
	if token == "" {
		file = cmp.Or(file, ofNode)
	}
	if file != "" {
		text, err := textfile.Read(file)
		if err != nil {
			return "", exit.Usagef("%w: %w", errOperatorFile, err)
		}
		token = string(text)
	}
	return strings.TrimSpace(bom.DecodeString(token)), nil // $(cat file) keeps a byte order mark
}

// AdminClient is the client that operator commands use.
type AdminClient interface {
	adminv1connect.AdminServiceClient
	adminv1connect.ClusterBackupServiceClient
}

// AllPages reads every page of a list.
func AllPages[T any](page func(token string) (things []T, next string, err error)) (all []T, err error) {
	for token := ""; ; {
		things, next, err := page(token)
		if err != nil {
			return nil, err
		}
		if all, token = append(all, things...), next; next == "" {
			return all, nil
		}
	}
}

// Collect reads a whole list, so that an error does not leave partial output.
func Collect[T any](list iter.Seq2[T, error]) (all []T, err error) {
	for item, err := range list {
		if err != nil {
			return nil, err
		}
		all = append(all, item)
	}
	return all, nil
}
