package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/clients/serverversion"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

const (
	// clusterStatusTimeout exceeds the time for which a node waits for the others.
	clusterStatusTimeout = 4500 * time.Millisecond
	// namesTimeout is how much longer the authenticated call may take than the anonymous one.
	namesTimeout          = time.Second
	clusterStatusBytesMax = 16 << 20
)

// A StatusClient fetches the cluster status during an outage, when nodes may hang or be unable to verify a credential.
type StatusClient struct {
	endpoints     []endpoint
	hasCredential bool
}

// A ClusterStatus is one node's diagnosis.
type ClusterStatus struct {
	*adminv1.GetStatusResponse
	// NamesErr says why the affected namespaces are missing, although there is a credential.
	NamesErr error
}

// StatusClient returns a client that uses the operator credential if there is one.
func (o *AdminOptions) StatusClient() (*StatusClient, error) {
	token, err := o.Credential()
	if errors.Is(err, ErrNoOperator) {
		return o.OpsOptions.StatusClient()
	}
	if err != nil {
		return nil, err
	}
	return o.statusClient(token)
}

// StatusClient returns a client without a credential.
func (o *OpsOptions) StatusClient() (*StatusClient, error) {
	if _, err := o.Resolve(false); err != nil {
		return nil, err
	}
	return o.statusClient("")
}

func (o *OpsOptions) statusClient(token string) (*StatusClient, error) {
	c := &StatusClient{hasCredential: token != ""}
	for _, url := range SplitURLs(o.URL) {
		at, err := adminEndpoint(url, o.caFile, token, o.Out.Dial)
		if err != nil {
			return nil, err
		}
		c.endpoints = append(c.endpoints, at)
	}
	if len(c.endpoints) == 0 {
		return nil, exit.Usagef("--ops-url contains no URL")
	}
	return c, nil
}

// Get asks all endpoints at once. It prefers a node that reaches most others, because a cut-off node reports an outage that
// may not exist. If no node responds, the error has the code Unavailable.
func (c *StatusClient) Get(ctx context.Context) (ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, clusterStatusTimeout)
	defer cancel()
	type result struct {
		status ClusterStatus
		err    error
	}
	results := make(chan result, len(c.endpoints))
	for _, at := range c.endpoints {
		go func() {
			defer at.http.http.CloseIdleConnections()
			status, err := c.getFrom(ctx, at)
			results <- result{status, err}
		}()
	}
	var best ClusterStatus
	var failure error
	for range c.endpoints {
		switch r := <-results; {
		case r.err != nil:
			if failure == nil || connect.CodeOf(r.err) != connect.CodeUnavailable {
				failure = r.err
			}
		case quorum.Reached(r.status.reached(), len(r.status.GetNodes())):
			return r.status, nil
		case r.status.reached() >= best.reached():
			best = r.status
		}
	}
	if best.GetStatusResponse == nil {
		return best, failure
	}
	return best, nil
}

func (s ClusterStatus) reached() (nodes int) {
	for _, n := range s.GetNodes() {
		if n.GetReachable() {
			nodes++
		}
	}
	return nodes
}

// getFrom makes an anonymous call, and an authenticated call that it does not depend on.
func (c *StatusClient) getFrom(ctx context.Context, at endpoint) (ClusterStatus, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	named := make(chan ClusterStatus, 1)
	if c.hasCredential {
		go func() {
			status, err := clientAt(at, adminv1connect.NewStatusServiceClient).GetStatus(ctx, &adminv1.GetStatusRequest{})
			named <- ClusterStatus{status, err}
		}()
	}
	status, err := getAnonymousStatus(ctx, at)
	if !c.hasCredential || len(status.GetProblems()) == 0 {
		return ClusterStatus{status, nil}, err
	}
	select {
	case full := <-named:
		return ClusterStatus{cmp.Or(full.GetStatusResponse, status), full.NamesErr}, nil
	case <-time.After(namesTimeout):
		return ClusterStatus{status, errors.New("the node did not verify the credential in time")}, nil
	}
}

func getAnonymousStatus(ctx context.Context, at endpoint) (*adminv1.GetStatusResponse, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, at.url+"/status/cluster", http.NoBody)
	if err != nil {
		return nil, exit.Usagef("--ops-url: %w", err)
	}
	response, err := at.http.Do(request)
	if errors.As(err, new(*tls.CertificateVerificationError)) || errors.Is(err, http.ErrSchemeMismatch) { // the node is running
		return nil, exit.Usagef("%w: check --ca-file and --ops-url", err)
	}
	if _, final := errors.AsType[*connect.Error](err); final {
		return nil, err
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, clusterStatusBytesMax))
	if slices.Contains([]int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}, response.StatusCode) {
		err = fmt.Errorf("%s: %.200s", at.url, strings.TrimSpace(string(body)))
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	status := &adminv1.GetStatusResponse{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, status); err != nil || status.GetVerdict() == "" {
		return nil, fmt.Errorf("%s returned no cluster status (%s): set --ops-url to the ops port; %s", at.url, response.Status, serverversion.Requirement)
	}
	return status, nil
}
