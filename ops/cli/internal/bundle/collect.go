package bundle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/node"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

const (
	// answerMax is a node's response timeout, excluding profiling time.
	answerMax = 15 * time.Second
	// askedMax is how many are asked at a time.
	askedMax = 8
)

// A Source is the operators' ports of a cluster.
type Source struct {
	URLs []string
	HTTP interface {
		Do(*http.Request) (*http.Response, error)
	}
	// Admin calls a port as an operator; nil without a credential.
	Admin func(url string) adminv1connect.AdminServiceClient
	// ProfileSeconds is the duration of the CPU profiles.
	ProfileSeconds uint32
	// Progress is called for each step, concurrently.
	Progress func(string)
}

// A member is a node, with its operators' port if that was given.
type member struct{ id, name, url string }

// Collect asks the ports, and through them all other nodes that they know of.
func (b *Bundle) Collect(ctx context.Context, s Source) {
	members, ports := b.meet(ctx, s)
	var asking errgroup.Group
	asking.SetLimit(askedMax)
	if len(ports) > 0 && s.Admin != nil {
		b.collectPlacement(ctx, s, ports, &asking)
	}
	for i, m := range members {
		dir := "nodes/" + fileName(m.name)
		if slices.ContainsFunc(members[:i], func(other member) bool { return fileName(other.name) == fileName(m.name) }) {
			dir += "-" + fileName(m.id)
		}
		asking.Go(func() error {
			files, err := s.inspect(ctx, m, ports)
			if err != nil && m.url != "" {
				b.Lacks("%s: everything except status, readiness and metrics: %v", m.name, err)
				files = s.public(ctx, m.url)
			} else if err != nil {
				b.Lacks("%s: everything: %v", m.name, err)
				files = map[string][]byte{"not-reached.txt": []byte(err.Error() + "\n")}
				if s.Admin != nil {
					b.partial.Store(true)
					b.finds("%s is unreachable", m.name)
				}
			}
			for name, content := range files {
				b.add(dir+"/"+fileName(name), content)
			}
			b.diagnoseNode(m.name, files)
			s.Progress(fmt.Sprintf("%s: %d files", m.name, len(files)))
			return nil
		})
	}
	_ = asking.Wait()
}

// meet finds out who is behind the ports, and whom they know. That takes neither a credential nor a quorum.
func (b *Bundle) meet(ctx context.Context, s Source) (members []member, ports []string) {
	statuses := make([]*node.Status, len(s.URLs))
	var asking errgroup.Group
	for i, url := range s.URLs {
		asking.Go(func() error {
			status := &node.Status{}
			if err := s.getJSON(ctx, url+"/status", answerMax, status); err != nil {
				b.partial.Store(true)
				b.finds("%s did not respond: %v", url, err)
				if reason, code, err := s.get(ctx, url+"/readyz", answerMax); err == nil && code == http.StatusServiceUnavailable {
					b.add("ports/"+fileName(url)+"/ready.txt", reason) // the only output of a node waiting for its cluster
				}
			} else {
				statuses[i] = status
			}
			return nil
		})
	}
	_ = asking.Wait()
	add := func(m member) {
		if !slices.ContainsFunc(members, func(known member) bool { return known.id == m.id }) {
			members = append(members, m)
		}
	}
	var first *node.Status
	for i, status := range statuses {
		if status == nil {
			continue
		}
		add(member{status.NodeID, status.Name, s.URLs[i]})
		if ports = append(ports, s.URLs[i]); first == nil {
			first = status
			b.addJSON("cluster/nodes.json", status.Nodes)
			b.addJSON("cluster/shards.json", status.Placements)
		} else if status.ClusterID != first.ClusterID {
			b.finds("%s and %s belong to different clusters", first.Name, status.Name)
		}
	}
	for _, status := range slices.DeleteFunc(statuses, func(s *node.Status) bool { return s == nil }) {
		for _, known := range status.Nodes {
			add(member{id: known.NodeID, name: known.Name})
		}
	}
	s.Progress(fmt.Sprintf("%d of %d ports responded, listing %d nodes", len(ports), len(s.URLs), len(members)))
	return members, ports
}

// inspect fetches a node's diagnostic files. Its own machine gets them without a credential, which a node that starts cannot check.
func (s Source) inspect(ctx context.Context, m member, ports []string) (files map[string][]byte, err error) {
	long := answerMax + time.Duration(s.ProfileSeconds)*time.Second
	if m.url != "" {
		if s.getJSON(ctx, fmt.Sprintf("%s/debug/inspect?seconds=%d", m.url, s.ProfileSeconds), long, &files) == nil {
			return files, nil
		}
		ports = append([]string{m.url}, slices.DeleteFunc(slices.Clone(ports), func(url string) bool { return url == m.url })...)
	}
	if s.Admin == nil {
		return nil, errors.New("use an operator credential, or run this command on the node's machine")
	}
	told, err := askAny(ctx, s, ports, long, adminv1connect.AdminServiceClient.InspectNode, &adminv1.InspectNodeRequest{NodeId: m.id, ProfileSeconds: s.ProfileSeconds})
	return told.GetFiles(), err
}

// public fetches a port's public endpoints, even from older versions.
func (s Source) public(ctx context.Context, url string) map[string][]byte {
	files := make(map[string][]byte)
	for name, path := range map[string]string{"status.json": "/status", "ready.txt": "/readyz", "metrics.txt": "/metrics"} {
		if body, _, err := s.get(ctx, url+path, answerMax); err == nil {
			files[name] = body
		}
	}
	return files
}

// collectPlacement asks for what takes a quorum.
func (b *Bundle) collectPlacement(ctx context.Context, s Source, ports []string, asking *errgroup.Group) {
	type client = adminv1connect.AdminServiceClient
	for name, ask := range map[string]func() (proto.Message, error){
		"placement": func() (proto.Message, error) {
			told, err := askAny(ctx, s, ports, answerMax, client.GetPlacement, &adminv1.GetPlacementRequest{})
			for _, warning := range told.GetWarnings() {
				b.finds("placement: %s", warning)
			}
			return told, err
		},
		"history": func() (proto.Message, error) {
			return askAny(ctx, s, ports, answerMax, client.ListPlacementSteps, &adminv1.ListPlacementStepsRequest{})
		},
		"plan": func() (proto.Message, error) {
			return askAny(ctx, s, ports, answerMax, client.PlanPlacement, &adminv1.PlanPlacementRequest{})
		},
	} {
		asking.Go(func() error {
			var text []byte
			told, err := ask()
			if err == nil {
				text, err = protojson.MarshalOptions{UseProtoNames: true}.Marshal(told)
			}
			if err != nil {
				b.Lacks("cluster/%s.json: %v", name, err)
			} else {
				b.addJSON("cluster/"+name+".json", json.RawMessage(text))
			}
			return nil
		})
	}
}

// askAny asks one port after the other, within one time for all. Its error is that of the first.
func askAny[Req, Res any](ctx context.Context, s Source, ports []string, long time.Duration,
	call func(adminv1connect.AdminServiceClient, context.Context, *Req) (*Res, error), req *Req,
) (_ *Res, first error) {
	ctx, cancel := context.WithTimeout(ctx, long)
	defer cancel()
	for _, url := range ports {
		told, err := call(s.Admin(url), ctx, req)
		if err == nil {
			return told, nil
		}
		if first == nil {
			first = err
		}
	}
	return nil, first
}

func (s Source) getJSON(ctx context.Context, url string, long time.Duration, into any) error {
	body, status, err := s.get(ctx, url, long)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("status %d: %.200s", status, strings.TrimSpace(string(body)))
	}
	return json.Unmarshal(body, into)
}

func (s Source) get(ctx context.Context, url string, long time.Duration) (body []byte, status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, long)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, 0, err
	}
	response, err := s.HTTP.Do(req)
	if err != nil {
		return nil, 0, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(io.LimitReader(response.Body, node.InspectedBytesMax))
	return body, response.StatusCode, err
}
