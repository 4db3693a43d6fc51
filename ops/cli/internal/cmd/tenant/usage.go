package tenant

import (
	"context"
	"encoding/csv"
	"fmt"
	"strconv"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

type usageOptions struct {
	hours  int
	number uint64
}

func newUsageCommand(env *term.Env) *cobra.Command {
	o := &usageOptions{}
	cmd := &cobra.Command{
		Use:   "usage NAME",
		Short: "Show a tenant's hourly usage",
		Long: `Shows requests, read and write units, bytes, watch hours and stored byte-hours. The bars show the
sum of read and write units. -o json prints exact numbers for billing.

Select a removed tenant by its number from 'flotilla tenant list --removed', because its name may
have been reused. The report then covers the hours before its removal.`,
		Example: `  $ flotilla tenant usage acme --hours 48
  $ flotilla tenant usage --number 17 --hours 744`,
		Args: cobra.MaximumNArgs(1),
	}
	cmd.Flags().IntVar(&o.hours, "hours", 24, "number of hours including the current one, up to 744")
	cmd.Flags().Uint64Var(&o.number, "number", 0, "number of a removed tenant, instead of NAME")
	return api.AdminCommand(env, cmd, o.run)
}

func (o *usageOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	if o.hours < 1 || o.hours > 744 {
		return exit.Usagef("invalid --hours %d: must be 1 to 744", o.hours)
	}
	if (len(args) == 1) == (o.number != 0) {
		return exit.Usagef("specify either a tenant name, or --number for a removed tenant")
	}
	req, end := &adminv1.GetUsageRequest{Number: o.number}, time.Now()
	if o.number == 0 {
		req.Tenant = args[0]
	} else {
		found, err := client.GetUsage(ctx, req)
		if err != nil {
			return err
		}
		end = found.GetRemoved().GetRemoveTime().AsTime()
	}
	req.Usage = &flotillav1.GetUsageRequest{
		StartTime: timestamppb.New(end.Add(-time.Duration(o.hours-1) * time.Hour)), EndTime: timestamppb.New(end),
	}
	response, err := client.GetUsage(ctx, req)
	if err != nil {
		return err
	}
	if out.JSON {
		return out.PrintJSON(response.GetUsage())
	}
	return printUsage(out.Env, response.GetUsage())
}

func printUsage(env *term.Env, usage *flotillav1.GetUsageResponse) error {
	most := uint64(1)
	for _, hour := range usage.GetHours() {
		most = max(most, requestUnits(hour.GetUsage()))
	}
	var rows [][]string
	for _, hour := range usage.GetHours() {
		rows = append(rows, append(usageCells(output.Timestamp(hour.GetStartTime()), hour.GetUsage()),
			output.Bar(requestUnits(hour.GetUsage()), most)))
	}
	rows = append(rows, append(usageCells("total", usage.GetTotal()), ""))
	return output.Table(env.Out, []string{"HOUR", "REQUESTS", "READ UNITS", "WRITE UNITS", "IN", "OUT", "WATCH HOURS", "STORED", "UNITS"}, rows)
}

func requestUnits(u *flotillav1.Usage) uint64 { return u.GetReadUnits() + u.GetWriteUnits() }

func usageCells(what string, u *flotillav1.Usage) []string {
	return []string{
		what, output.Int(u.GetRequests()), output.Int(u.GetReadUnits()), output.Int(u.GetWriteUnits()),
		output.Bytes(float64(u.GetBytesIn())), output.Bytes(float64(u.GetBytesOut())),
		fmt.Sprintf("%.2f", float64(u.GetWatchSeconds())/3600), byteHoursText(u.GetStoredByteSeconds()),
	}
}

// byteHoursText formats storage usage. It never rounds a nonzero value to 0.
func byteHoursText(byteSeconds uint64) string {
	const hour = 3600
	if byteSeconds > 0 && byteSeconds < hour {
		return "<1 Bh"
	}
	return output.Bytes(float64(byteSeconds)/hour) + "h"
}

// billTries limits the attempts per page while namespaces are moving or a node is unavailable.
const billTries = 10

type billOptions struct {
	month string
	asCSV bool
	flags *pflag.FlagSet
}

func newBillCommand(env *term.Env) *cobra.Command {
	o := &billOptions{}
	cmd := &cobra.Command{
		Use:   "bill",
		Short: "Show each tenant's monthly usage",
		Long: `Shows one line per tenant with usage in a calendar month (UTC), including removed tenants. --csv and
-o json print exact numbers for billing. Requests from the last ten seconds may be missing.`,
		Example: `  $ flotilla tenant bill
  $ flotilla tenant bill --month 2026-11 --csv > november.csv`,
	}
	cmd.Flags().StringVar(&o.month, "month", "", "month such as 2026-11 (default: the current month to date)")
	cmd.Flags().BoolVar(&o.asCSV, "csv", false, "stream the output as CSV")
	o.flags = cmd.Flags()
	return api.LongAdminCommand(env, cmd, o.run)
}

func (o *billOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
	if o.asCSV && out.JSON {
		return exit.Usagef("--csv cannot be combined with -o json")
	}
	if !o.flags.Changed("month") {
		o.month = time.Now().UTC().Format("2006-01")
	}
	when, err := monthOf(o.month, time.Now())
	if err != nil {
		return exit.Usage(err)
	}
	if o.asCSV {
		return printBillCSV(ctx, out.Env, client, when)
	}
	var list []*adminv1.TenantUsage
	if err := eachBilled(ctx, out.Env, client, when, func(t *adminv1.TenantUsage) error {
		list = append(list, t)
		return nil
	}); err != nil {
		return err
	}
	header := []string{"TENANT", "REQUESTS", "READ UNITS", "WRITE UNITS", "IN", "OUT", "WATCH HOURS", "STORED", "PLAN"}
	return output.Rows(out, list, header, func(t *adminv1.TenantUsage) []string {
		name := t.GetTenant()
		if t.GetRemoved() {
			name += fmt.Sprintf(" (number %d, removed)", t.GetNumber())
		}
		return append(usageCells(name, t.GetTotal()), t.GetPlan())
	})
}

// monthOf returns a request for the hours of a month.
func monthOf(text string, now time.Time) (*flotillav1.GetUsageRequest, error) {
	start, err := time.Parse("2006-1", text)
	if err != nil || start.Unix() < 0 || start.After(now) {
		return nil, fmt.Errorf("invalid --month %q: expected the current month or an earlier one, such as %s", text, now.UTC().Format("2006-01"))
	}
	return &flotillav1.GetUsageRequest{StartTime: timestamppb.New(start), EndTime: timestamppb.New(start.AddDate(0, 1, 0).Add(-time.Second))}, nil
}

func printBillCSV(ctx context.Context, env *term.Env, client api.AdminClient, when *flotillav1.GetUsageRequest) error {
	w := csv.NewWriter(env.Out)
	if err := w.Write([]string{
		"tenant", "number", "plan", "removed",
		"requests", "read_units", "write_units", "bytes_in", "bytes_out", "watch_seconds", "messages", "stored_byte_seconds",
	}); err != nil {
		return err
	}
	if err := eachBilled(ctx, env, client, when, func(t *adminv1.TenantUsage) error {
		u := t.GetTotal()
		return w.Write([]string{
			t.GetTenant(), output.Int(t.GetNumber()), t.GetPlan(), strconv.FormatBool(t.GetRemoved()),
			output.Int(u.GetRequests()), output.Int(u.GetReadUnits()), output.Int(u.GetWriteUnits()), output.Int(u.GetBytesIn()),
			output.Int(u.GetBytesOut()), output.Int(u.GetWatchSeconds()), output.Int(u.GetMessages()), output.Int(u.GetStoredByteSeconds()),
		})
	}); err != nil {
		return err
	}
	w.Flush()
	return w.Error()
}

// eachBilled visits each tenant with usage once, even if the tenant is removed during the listing.
func eachBilled(ctx context.Context, env *term.Env, client api.AdminClient, when *flotillav1.GetUsageRequest, visit func(*adminv1.TenantUsage) error) error {
	work, ctx := errgroup.WithContext(ctx)
	pages := make(chan []*adminv1.TenantUsage) // fetch the next page while this one is printed
	work.Go(func() error {
		defer close(pages)
		for token, more := "", true; more; more = token != "" {
			page, err := billPage(ctx, client, &adminv1.ListUsageRequest{Usage: when, PageToken: token})
			if err != nil {
				return err
			}
			select {
			case pages <- page.GetTenants():
			case <-ctx.Done():
				return ctx.Err()
			}
			token = page.GetNextPageToken()
		}
		return nil
	})
	work.Go(func() error {
		bar, billed := output.NewProgressBar(env), make(map[uint64]bool)
		for page := range pages {
			for _, t := range page {
				if t.GetRemoved() && billed[t.GetNumber()] {
					continue
				}
				billed[t.GetNumber()] = true
				if err := visit(t); err != nil {
					return err
				}
			}
			bar.Count(len(billed), "tenants")
		}
		return nil
	})
	return work.Wait()
}

// billPage fetches a page, with up to billTries attempts.
func billPage(ctx context.Context, client api.AdminClient, req *adminv1.ListUsageRequest) (*adminv1.ListUsageResponse, error) {
	for tries := 1; ; tries++ {
		limited, cancel := context.WithTimeout(ctx, api.CallTimeout)
		page, err := client.ListUsage(limited, req)
		cancel()
		if connect.CodeOf(err) != connect.CodeUnavailable || !connect.IsWireError(err) || tries == billTries {
			return page, err
		}
		pacing.Sleep(ctx, time.Duration(tries)*100*time.Millisecond)
	}
}
