package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/textfile"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// adminOptions are the flags of commands that act as an operator.
type adminOptions struct {
	operatorOptions
	tokenFile string
}

const operatorTokenVariable = "FLOTILLA_OPERATOR_TOKEN"

func (o *adminOptions) bind(f *pflag.FlagSet) {
	o.operatorOptions.bind(f)
	o.bindToken(f)
}

func (o *adminOptions) bindToken(f *pflag.FlagSet) {
	f.StringVar(&o.tokenFile, "operator-token-file", "", "file with the operator's credential (default: what "+operatorTokenVariable+" holds, or that of the context in use)")
}

// errNoOperator says how a command is made an operator's.
var errNoOperator = errors.New("no operator's credential: set " + operatorTokenVariable + ", or give --operator-token-file; the first one is in operator.token in the data directory of the cluster's first node")

// connect makes a client of the operators' port. What is not given comes from the
// context in use.
func (o *adminOptions) connect(cmd *cobra.Command, env *Env) (adminClient, error) {
	token, err := o.credential(cmd, env)
	if err != nil {
		return nil, err
	}
	return newAdminClient(o.opsURL, o.caFile, token, o.context.dial)
}

// newAdminClient makes a client of the operators' ports of a cluster.
func newAdminClient(urls, caFile, token string, dial dialFunc) (adminClient, error) {
	trusted, err := tlsOf(caFile)
	if err != nil {
		return nil, err
	}
	client := newPortClient(trusted, dial)
	url, transport, err := reachAny(urls, client.http.Transport)
	if err != nil {
		return nil, err
	}
	client.http.Transport = transport
	return adminv1connect.NewAdminServiceClient(client, url,
		connect.WithInterceptors(bearerCredential(token)),
		connect.WithAcceptCompression("gzip", nil, nil), // it would cost a node more than all else that a backup does there
	), nil
}

// credential finds the port to call, and returns the credential for it.
func (o *adminOptions) credential(cmd *cobra.Command, env *Env) (string, error) {
	token, file := "", o.tokenFile
	if o.typed(cmd.Flags()) && !config.Typed(cmd.Flags(), "operator-token-file") {
		file = "" // the environment's is of another cluster
	} else if file == "" {
		token, _ = env.LookupEnv(operatorTokenVariable)
	}
	ofNode, err := o.choose(cmd.Flags(), token == "" && file == "")
	if err != nil {
		return "", err
	}
	if token == "" {
		file = cmp.Or(file, ofNode)
	}
	if file != "" {
		text, err := textfile.Read(file)
		if err != nil {
			return "", usageError{fmt.Errorf("read the operator's credential: %w", err)}
		}
		token = string(text)
	}
	return strings.TrimSpace(strings.TrimPrefix(token, "\ufeff")), nil // the mark of a file that a shell has read
}

// adminClient is what commands of operators call.
type adminClient = adminv1connect.AdminServiceClient

// A portClient calls the services of a port, and knows the answer of one that speaks TLS to what is not encrypted.
type portClient struct{ http http.Client }

// dialMax is how long it may take to reach a node: a machine that is off refuses nobody, and another node may be there.
const dialMax = 5 * time.Second

func newPortClient(config *tls.Config, dial dialFunc) *portClient {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialMax}).DialContext
	}
	return &portClient{http.Client{Transport: &http.Transport{
		TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, DialContext: dial,
	}}}
}

// Do implements connect.HTTPClient.
func (c *portClient) Do(req *http.Request) (*http.Response, error) {
	response, err := c.http.Do(req) //nolint:gosec,nolintlint // the URL is what the user wants; whether gosec sees that depends on the callers
	if err != nil || response.StatusCode != http.StatusBadRequest || req.URL.Scheme != "http" || response.Header.Get("Content-Type") == "application/json" {
		return response, err //nolint:wrapcheck // connect tells apart what it is
	}
	defer response.Body.Close()
	const wordsMax = 4 << 10
	words, _ := io.ReadAll(io.LimitReader(response.Body, wordsMax))
	if wantsTLS.Match(words) {
		return nil, connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("the server at %s speaks https: write https:// in the URL", req.URL.Host))
	}
	response.Body = io.NopCloser(bytes.NewReader(words))
	return response, nil
}

// wantsTLS is what servers say to who does not encrypt: those in Go, and proxies such as nginx.
var wantsTLS = regexp.MustCompile(`(?i)HTTP request (was sent )?to (an )?HTTPS (server|port)`)

// bearerCredential sends a credential with each call.
type bearerCredential string

// WrapUnary implements connect.Interceptor.
func (c bearerCredential) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		req.Header().Set("Authorization", "Bearer "+string(c))
		return next(ctx, req)
	}
}

// WrapStreamingClient implements connect.Interceptor; operators have no streams.
func (bearerCredential) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// WrapStreamingHandler implements connect.Interceptor, for servers alone.
func (bearerCredential) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// adminCommand makes a command that does one thing as an operator.
func adminCommand(env *Env, opts *adminOptions, cmd *cobra.Command, do func(ctx context.Context, client adminClient, args []string) error) *cobra.Command {
	if cmd.Args == nil {
		cmd.Args = args(cobra.NoArgs)
	}
	opts.bind(cmd.Flags())
	return withClient(env, cmd, opts.connect, do)
}

// callTime is how long a command may take that does one thing.
const callTime = time.Minute

// withClient has a command do one thing with a client, within callTime.
func withClient[C any](env *Env, cmd *cobra.Command, connect func(*cobra.Command, *Env) (C, error), do func(context.Context, C, []string) error) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		client, err := connect(cmd, env)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), callTime)
		defer cancel()
		return do(ctx, client, args)
	}
	return cmd
}

// adminAct makes a command that does one thing as an operator, and says so.
func adminAct(env *Env, cmd *cobra.Command, do func(ctx context.Context, client adminClient, args []string) (done string, err error)) *cobra.Command {
	opts := &adminOptions{}
	return adminCommand(env, opts, cmd, func(ctx context.Context, client adminClient, args []string) error {
		done, err := do(ctx, client, args)
		if err != nil {
			return err
		}
		return printDone(env, opts.output.json(), done)
	})
}

// allPages gathers a list that comes in pages.
func allPages[T any](page func(token string) (things []T, next string, err error)) (all []T, err error) {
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
