package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// cluster is a Flotilla cluster with its default settings.
type cluster struct {
	*site
	servers           []*process
	endpoints         []string
	opsURL, tokenFile string
}

// platform is the cluster that is measured, with a tenant for each control plane.
type platform struct {
	*cluster
	// other is the destination cluster for moves. It is not measured.
	other *cluster
	keys  []string
}

func tenantName(plane int) string { return fmt.Sprintf("plane-%d", plane) }

func startFlotilla(ctx context.Context, s *site) (*system, error) {
	own, err := startCluster(ctx, s, "flotilla", s.nodes)
	if err != nil {
		return nil, err
	}
	p := &platform{cluster: own}
	if p.other, err = startCluster(ctx, s, "other", 1); err != nil {
		return nil, err
	}
	if err := p.createTenants(ctx); err != nil {
		return nil, err
	}
	sys := &system{servers: p.servers, platform: p}
	for i, key := range p.keys {
		id, _, _ := strings.Cut(strings.TrimPrefix(key, "flk_"), "_")
		client, err := s.authority.issue(tenantName(i), tenantName(i)+"/default/"+id)
		if err != nil {
			return nil, err
		}
		sys.stores = append(sys.stores, store{p.endpoints, client})
	}
	for _, i := range []int{movedLimited, movedUnlimited} {
		if _, err := p.move(ctx, i, "--prepare"); err != nil {
			say("%v", err) // the move will fail and be reported; the rest can be measured
			continue
		}
		sys.stores[i].Endpoints = slices.Concat(p.endpoints, p.other.endpoints)
	}
	return sys, nil
}

func startCluster(ctx context.Context, s *site, name string, nodes int) (*cluster, error) {
	c, certificate := &cluster{site: s}, s.authority.server
	var first string
	slow := "500ms"
	if s.profile != "" {
		slow = "50ms"
	}
	for i := range nodes {
		node := fmt.Sprintf("%s-%d", name, i)
		data, etcd, ops, peer := filepath.Join(s.dir, node), s.address(ctx), s.address(ctx), s.address(ctx)
		role := "--join=" + first
		if i == 0 {
			role, first, c.opsURL, c.tokenFile = "--bootstrap", peer, "http://"+ops, filepath.Join(data, "operator.token")
		}
		p, err := s.start(node, s.command(ctx, filepath.Join(s.bin, "flotilla"), "serve", role, "--node-name", node, "--data-dir", data,
			"--listen-api", s.address(ctx), "--listen-etcd", etcd, "--listen-ops", ops, "--listen-peer", peer, "--listen-raft", s.address(ctx),
			"--etcd-cert-file", certificate.Cert, "--etcd-key-file", certificate.Key, "--etcd-client-ca-file", certificate.CA,
			"--etcd-watch-progress-interval", progressInterval, "--slow-operation", slow))
		if err != nil {
			return nil, err
		}
		c.servers, c.endpoints = append(c.servers, p), append(c.endpoints, "https://"+etcd)
		err = p.await(ctx, func(context.Context) error {
			if !strings.Contains(p.text(), "flotilla is ready") {
				return errors.New("the node has not reported that it is ready")
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return c, c.servers[0].await(ctx, func(ctx context.Context) error { return c.replicated(ctx, min(nodes, 3)) })
}

// replicated succeeds once every shard has the given number of voters.
func (c *cluster) replicated(ctx context.Context, voters int) error {
	body, err := call(ctx, http.DefaultClient, http.MethodGet, c.opsURL+"/status", "")
	if err != nil {
		return err
	}
	var status struct {
		Placements []struct{ Replicas []struct{ State string } }
	}
	if err := json.Unmarshal(body, &status); err != nil {
		return err
	}
	for _, shard := range status.Placements {
		if len(slices.DeleteFunc(shard.Replicas, func(r struct{ State string }) bool { return r.State != "voter" })) < voters {
			return errors.New("a shard lacks voters")
		}
	}
	return nil
}

// saveProfile profiles the first node for the minimum duration of a phase.
func (c *cluster) saveProfile(ctx context.Context, name string) error {
	token, err := os.ReadFile(c.tokenFile)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/debug/pprof/profile?seconds=%.0f", c.opsURL, c.phase.Seconds()-1), nil)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	profile, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return errors.Join(err, fmt.Errorf("profile: %s: %.200s", response.Status, profile))
	}
	return errors.Join(os.MkdirAll(c.profile, 0o700), os.WriteFile(filepath.Join(c.profile, name+".pprof"), profile, 0o600))
}

// operate runs an operator command at low priority, because it would normally run on another machine.
func (c *cluster) operate(ctx context.Context, args ...string) (string, error) {
	return output(c.lowCommand(ctx, filepath.Join(c.bin, "flotilla"), append(args, "--ops-url", c.opsURL, "--operator-token-file", c.tokenFile)...))
}

func (p *platform) createTenants(ctx context.Context) error {
	token, err := os.ReadFile(p.tokenFile)
	if err != nil {
		return err
	}
	operator := adminv1connect.NewAdminServiceClient(http.DefaultClient, p.opsURL, connect.WithInterceptors(
		connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
				req.Header().Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
				return next(ctx, req)
			}
		})))
	for i := range p.planes {
		tenant := &adminv1.NewTenant{Name: tenantName(i), Limits: &flotillav1.Limits{RequestsPerSecond: p.rate, RequestsBurst: 4 * p.rate}}
		switch i {
		case floodedUnlimited:
			tenant.Plan, tenant.Limits = "unlimited", nil
		case tested: // the suite does not expect to be throttled
			tenant.Limits = nil
		}
		response, err := operator.CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{tenant}})
		if err != nil {
			return fmt.Errorf("create a tenant: %w", err)
		}
		made := response.GetResults()[0]
		if made.GetError() != nil {
			return fmt.Errorf("create a tenant: %s", made.GetError().GetMessage())
		}
		p.keys = append(p.keys, made.GetSecret())
	}
	return nil
}

// restore rewinds a running control plane to a revision.
func (p *platform) restore(ctx context.Context, plane int, revision uint64) (string, error) {
	began := time.Now()
	if _, err := p.operate(ctx, "backup", "rewind", tenantName(plane)+"/default", "--revision", strconv.FormatUint(revision, 10), "--yes"); err != nil {
		return "", fmt.Errorf("restore: %w", err)
	}
	return fmt.Sprintf("restored in place in %.1f s", time.Since(began).Seconds()), nil
}

// move moves a control plane to the other cluster while it runs.
func (p *platform) move(ctx context.Context, plane int, flags ...string) (string, error) {
	began := time.Now()
	text, err := p.operate(ctx, append([]string{
		"namespace", "move", tenantName(plane) + "/default", "--to-ops-url", p.other.opsURL, "--to-operator-token-file", p.other.tokenFile, "-o", "json",
	}, flags...)...)
	if err != nil {
		return "", fmt.Errorf("move: %w", err)
	}
	var moved struct {
		PauseMS json.Number `json:"pause_ms"`
	}
	_ = json.Unmarshal([]byte(text), &moved) // --prepare has no pause
	return fmt.Sprintf("moved to another cluster in %.1f s, with a pause of %s ms", time.Since(began).Seconds(), moved.PauseMS), nil
}

const (
	// suiteParts is the number of processes that share the suite's tests, which are mostly idle. Each gets suiteNamespaces namespaces.
	suiteParts      = 3
	suiteNamespaces = 100
)

// prepareSuite creates an empty namespace for each etcd server that the suite would start, and returns a function that runs the suite.
func (p *platform) prepareSuite(ctx context.Context, at store) (run func() (string, error), err error) {
	program := filepath.Join(p.bin, "suite")
	list, err := output(p.command(ctx, program, "-test.list", "^Test"))
	if err != nil {
		return nil, err
	}
	var tests [suiteParts][]string
	for i, test := range strings.Fields(list) {
		tests[i%suiteParts] = append(tests[i%suiteParts], test)
	}
	for part := range suiteParts + 1 { // an extra part for retried tests
		args := []string{"namespace", "create", "--tenant", tenantName(tested)}
		for i := range suiteNamespaces {
			args = append(args, fmt.Sprintf("suite-%d-%d", part, i))
		}
		if _, err := p.operate(ctx, args...); err != nil {
			return nil, err
		}
	}
	start := func(part int, names []string) (*process, error) {
		where, err := json.Marshal(struct {
			store
			UserFormat, Password string
		}{at, fmt.Sprintf("%s/suite-%d-%%d", tenantName(tested), part), p.keys[tested]})
		if err != nil {
			return nil, err
		}
		cmd := p.lowCommand(ctx, program, "-test.v", "-test.timeout", (p.limit / 2).String(), "-test.run", "^("+strings.Join(names, "|")+")$")
		cmd.Env = append(cmd.Env, "PLANES_SUITE="+string(where))
		return p.start(fmt.Sprintf("suite-%d", part), cmd)
	}
	return func() (string, error) { return runSuite(tests[:], start) }, nil
}

// runSuite runs the parts of the suite and summarizes their output. Failed tests are retried once, because some have deadlines
// of 100 ms or a second that they can miss at the lowest priority.
func runSuite(tests [][]string, start func(part int, names []string) (*process, error)) (string, error) {
	began := time.Now()
	var parts []*process
	for i, names := range tests {
		part, err := start(i, names)
		if err != nil {
			return "", err
		}
		parts = append(parts, part)
	}
	verdicts := make(map[string][]string)
	for _, part := range parts {
		<-part.done
		text := part.text()
		if !regexp.MustCompile(`(?m)^(PASS|FAIL)$`).MatchString(text) {
			return "", fmt.Errorf("%s did not come to its end: %s; -keep keeps its log", part.name, part.cmd.ProcessState)
		}
		for _, found := range regexp.MustCompile(`(?m)^\s*--- (PASS|FAIL|SKIP): (\S+)`).FindAllStringSubmatch(text, -1) {
			verdicts[found[1]] = append(verdicts[found[1]], found[2])
		}
	}
	verdict := fmt.Sprintf("storage suite: %d tests and subtests passed, %d were skipped and %d failed, in %.0f s",
		len(verdicts["PASS"]), len(verdicts["SKIP"]), len(verdicts["FAIL"]), time.Since(began).Seconds())
	failed := slices.DeleteFunc(verdicts["FAIL"], func(name string) bool { return strings.Contains(name, "/") })
	if len(failed) == 0 {
		return verdict, nil
	}
	again, err := start(len(tests), failed)
	if err != nil {
		return "", err
	}
	if <-again.done; !again.cmd.ProcessState.Success() {
		return "", fmt.Errorf("%s; of %v some failed again: %s", verdict, failed, again.tail())
	}
	return fmt.Sprintf("%s; %v passed when repeated", verdict, failed), nil
}
