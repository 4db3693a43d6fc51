package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/clock"
)

func newNodeReadyCommand(env *Env) *cobra.Command {
	opts := &operatorOptions{}
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "ready",
		Short: "Tell whether a node serves",
		Long: `Asks one node whether it knows its cluster and each of its shards has a leader,
as /readyz does. If not, it says why, and its exit code is 5. It is for health
checks of containers, and for waiting between the restarts of two nodes.`,
		Example: "  $ flotilla node ready\n  $ flotilla node ready --wait 2m --ops-url https://localhost:7703 --ca-file certs/ca.crt",
		Args:    args(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := opts.choose(cmd.Flags(), false); err != nil {
				return err
			}
			if strings.Contains(opts.opsURL, ",") {
				return usageError{errors.New("--ops-url takes one node here: each is ready, or not, by itself")}
			}
			trusted, err := tlsOf(opts.caFile)
			if err != nil {
				return err
			}
			request, err := http.NewRequestWithContext(cmd.Context(), http.MethodGet, strings.TrimRight(opts.opsURL, "/")+"/readyz", http.NoBody)
			if err != nil {
				return usageError{fmt.Errorf("--ops-url: %w", err)}
			}
			if err := awaitReady(env, newPortClient(trusted, env.dialer()), request, wait); err != nil {
				return err
			}
			return printDone(env, opts.output.json(), "the node is ready")
		},
	}
	opts.bind(cmd.Flags())
	cmd.Flags().DurationVar(&wait, "wait", 0, "ask again for up to this long, until it is")
	return cmd
}

// awaitReady asks until the node is ready or the time is over, and tells each new reason why it is not.
func awaitReady(env *Env, client *portClient, request *http.Request, wait time.Duration) error {
	const pause = 200 * time.Millisecond
	ctx, cancel := context.WithTimeout(request.Context(), wait)
	defer cancel()
	err, told := askReady(client, request), ""
	if wait <= 0 || connect.CodeOf(err) != connect.CodeUnavailable {
		return err
	}
	for range clock.Every(ctx, pause) {
		if err.Error() != told {
			told = err.Error()
			_ = say(env.Err, "waiting:", strings.TrimPrefix(told, connect.CodeUnavailable.String()+": "))
		}
		if err = askReady(client, request); connect.CodeOf(err) != connect.CodeUnavailable {
			break
		}
	}
	return err
}

// notReady comes before a node's own words, which may be about other nodes that refuse connections.
const notReady = "the node is not ready: "

func askReady(client *portClient, request *http.Request) error {
	ctx, cancel := context.WithTimeout(request.Context(), operatorTimeout)
	defer cancel()
	response, err := client.Do(request.WithContext(ctx))
	if _, final := errors.AsType[*connect.Error](err); final {
		return err
	}
	if err != nil {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("the node does not answer: %w", err))
	}
	defer response.Body.Close()
	const reasonMax = 1 << 10
	reason, _ := io.ReadAll(io.LimitReader(response.Body, reasonMax))
	switch response.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusServiceUnavailable:
		return connect.NewError(connect.CodeUnavailable, errors.New(notReady+strings.TrimSpace(string(reason))))
	default:
		return usageError{fmt.Errorf("%s answers %s: --ops-url takes the operators' port", request.URL.Host, response.Status)}
	}
}
