package placement

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

type planOptions struct {
	request adminv1.PlanPlacementRequest
}

func newPlanCommand(env *term.Env) *cobra.Command {
	o := &planOptions{}
	cmd := &cobra.Command{
		Use:   "plan",
		Short: "Preview the planned placement steps",
		Long: `Shows all steps that placement would take, each with its reason and the resulting cluster state,
followed by any blocked changes and their causes. It changes nothing, and works while placement is
paused.`,
		Example: "  $ flotilla placement plan",
	}
	cmd.Flags().Uint32Var(&o.request.Limit, "limit", 50, "maximum number of steps, up to 1000")
	return api.AdminCommand(env, cmd, o.run)
}

func (o *planOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
	response, err := client.PlanPlacement(ctx, &o.request)
	if err != nil {
		return err
	}
	if out.JSON {
		return out.PrintJSON(response)
	}
	term.Writef(out.Out, "now: %s\n", response.GetScore())
	if len(response.GetSteps())+len(response.GetWaits()) == 0 {
		return out.Println("nothing is left to do")
	}
	for i, step := range response.GetSteps() {
		term.Writef(out.Out, "%3d. %s\n     then %s\n", i+1, step.GetText(), step.GetScore())
	}
	if response.GetMore() {
		err = out.Println("more steps follow: raise --limit to see them")
	}
	if len(response.GetWaits()) == 0 {
		return err
	}
	placement, err := client.GetPlacement(ctx, &adminv1.GetPlacementRequest{}) // for the node names
	if err != nil {
		return err
	}
	term.Writeln(out.Out, "this cannot be done:")
	for _, line := range waitTexts(placement, response.GetWaits()) {
		term.Writef(out.Out, "  %s\n", line)
	}
	return nil
}

func newHistoryCommand(env *term.Env) *cobra.Command {
	var limit int
	cmd := &cobra.Command{
		Use:   "history",
		Short: "Show recent placement steps and their reasons",
		Long: `Shows recent placement steps, newest first. The last 1,000 are kept. For operator actions, see
'flotilla audit list'.`,
		Example: "  $ flotilla placement history --limit 100",
	}
	cmd.Flags().IntVar(&limit, "limit", 20, "maximum number of steps")
	return api.AdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
		response, err := client.ListPlacementSteps(ctx, &adminv1.ListPlacementStepsRequest{})
		if err != nil {
			return err
		}
		response.Steps = response.GetSteps()[:min(max(limit, 0), len(response.GetSteps()))]
		if out.JSON {
			return out.PrintJSON(response)
		}
		for _, step := range response.GetSteps() {
			if err := out.Printf("%s  %s\n", output.Timestamp(step.GetTime()), step.GetText()); err != nil {
				return err
			}
		}
		return nil
	})
}

func newOperationsCommand(env *term.Env) *cobra.Command {
	return api.AdminCommand(env, &cobra.Command{
		Use:     "operations",
		Short:   "Show the progress of requested drains and moves",
		Example: "  $ flotilla placement operations",
	}, runOperations)
}

func runOperations(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
	placement, err := client.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	if err != nil {
		return err
	}
	type operation struct {
		What  string    `json:"what"`
		By    string    `json:"by"`
		Since time.Time `json:"since"`
		Done  int       `json:"done"`
		All   int       `json:"all"`
		// Rows shows that a move advances while it copies history, which Done does not count.
		Rows uint64 `json:"rows,omitempty"`
		// Waits lists what blocks the operation.
		Waits []string `json:"waits,omitempty"`
	}
	list := []operation{}
	for _, n := range placement.GetNodes() {
		if d := n.GetDrain(); d != nil {
			all := int(max(d.GetReplicas(), d.GetLeft()))
			list = append(list, operation{"drain " + n.GetName(), d.GetBy(), d.GetSince().AsTime(), all - int(d.GetLeft()), all, 0, WaitsOn(placement, []string{n.GetId()})})
		}
	}
	for _, s := range placement.GetShards() {
		if m := s.GetMove(); m != nil {
			what := fmt.Sprintf("move shard %d from %s to %s", s.GetId(), nameOf(placement, m.GetFromNodeId()), nameOf(placement, m.GetToNodeId()))
			list = append(list, operation{what, m.GetBy(), m.GetSince().AsTime(), 0, 1, 0, WaitsOn(placement, []string{output.Int(s.GetId())})})
		}
	}
	for _, s := range placement.GetShards() {
		if r := s.GetRemoval(); r != nil {
			all := int(max(r.GetNamespaces(), r.GetLeft(), 1))
			list = append(list, operation{fmt.Sprintf("take shard %d away", s.GetId()), r.GetBy(), r.GetSince().AsTime(), all - int(r.GetLeft()), all, 0, nil})
		}
	}
	for _, m := range placement.GetMoves() {
		what := fmt.Sprintf("move %s/%s from shard %d to shard %d", m.GetTenant(), m.GetNamespace(), m.GetFromShard(), m.GetToShard())
		switch {
		case m.GetToShard() == 0:
			what = fmt.Sprintf("back up %s/%s", m.GetTenant(), m.GetNamespace())
		case m.GetFromShard() == 0:
			what = fmt.Sprintf("restore %s/%s", m.GetTenant(), m.GetNamespace())
		}
		list = append(list, operation{what, m.GetBy(), m.GetSince().AsTime(), int(m.GetKeysDone()), int(max(m.GetKeys(), 1)), m.GetRowsDone(), nil})
	}
	if out.JSON {
		return out.PrintJSON(list)
	}
	rows := make([][]string, len(list))
	for i, o := range list {
		progress := output.Gauge(o.Done, o.All) + fmt.Sprintf(" %d of %d", o.Done, o.All)
		if o.Rows > 0 {
			progress += fmt.Sprintf(" keys (%d rows, including history)", o.Rows)
		}
		rows[i] = []string{o.What, progress, o.Since.UTC().Format(time.RFC3339), o.By}
	}
	if err := out.PrintTable([]string{"OPERATION", "PROGRESS", "SINCE", "BY"}, rows); err != nil {
		return err
	}
	for _, o := range list {
		for _, line := range o.Waits {
			term.Writef(out.Out, "… %s\n", line)
		}
	}
	return nil
}

func newExplainCommand(env *term.Env) *cobra.Command {
	return api.AdminCommand(env, &cobra.Command{
		Use:   "explain SHARD|TENANT/NAMESPACE",
		Short: "Explain a shard's placement",
		Long: `Shows which nodes host a shard or a namespace's shard, its recent placement steps with their
reasons, and the next planned steps.`,
		Example: "  $ flotilla placement explain 7\n  $ flotilla placement explain acme/live",
	}, runExplain)
}

func runExplain(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	request := &adminv1.GetPlacementRequest{}
	tenant, namespace, named := strings.Cut(args[0], "/")
	if named {
		request.Tenant, request.Namespace = tenant, namespace
	} else if _, err := cmdline.ParseShard(args[0]); err != nil {
		return exit.Usagef("invalid argument %q: expected a shard number or TENANT/NAMESPACE", args[0])
	}
	placement, err := client.GetPlacement(ctx, request)
	if err != nil {
		return err
	}
	s := FindShard(placement, args[0])
	if named && len(placement.GetShards()) == 1 {
		s = placement.GetShards()[0]
	}
	if s == nil {
		return fmt.Errorf("the cluster has no shard %s", args[0])
	}
	steps, err := client.ListPlacementSteps(ctx, &adminv1.ListPlacementStepsRequest{})
	if err != nil {
		return err
	}
	next, err := client.PlanPlacement(ctx, &adminv1.PlanPlacementRequest{})
	if err != nil {
		return err
	}
	if out.JSON {
		return out.PrintJSON(s)
	}
	return explain(out.Env, placement, s, steps.GetSteps(), next.GetSteps())
}

func explain(env *term.Env, placement *adminv1.GetPlacementResponse, s *adminv1.PlacementShard, past, next []*adminv1.PlacementStep) error {
	term.Writef(env.Out, "shard %d should have %s\n", s.GetId(), countText(int(s.GetWanted()), "replica"))
	for _, r := range s.GetReplicas() {
		state := strings.ReplaceAll(r.GetState(), "_", " ")
		if r.GetNodeId() == s.GetLeaderNodeId() {
			state += ", leads"
		}
		term.Writef(env.Out, "  %s: %s\n", nameOf(placement, r.GetNodeId()), state)
	}
	about := func(title string, steps []*adminv1.PlacementStep) {
		const stepsMax = 10
		shown := 0
		for _, step := range steps {
			if step.GetShard() != s.GetId() || shown == stepsMax {
				continue
			}
			if shown++; shown == 1 {
				term.Writeln(env.Out, title)
			}
			when := ""
			if step.GetTime() != nil {
				when = output.Timestamp(step.GetTime()) + "  "
			}
			term.Writef(env.Out, "  %s%s\n", when, step.GetText())
		}
	}
	about("recent steps, newest first:", past)
	about("next:", next)
	for _, line := range WaitsOn(placement, []string{output.Int(s.GetId())}) {
		term.Writeln(env.Out, line)
	}
	for _, line := range movesInProgress(&adminv1.GetPlacementResponse{Shards: []*adminv1.PlacementShard{s}, Moves: placement.GetMoves()}) {
		term.Writeln(env.Out, line)
	}
	if p := placement.GetPause(); p != nil {
		term.Writeln(env.Out, PausedText(p))
	}
	return nil
}
