package cli

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"strconv"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// billTries is how often a page of a bill is asked for, while namespaces move or a node is away.
const billTries = 10

func newTenantBillCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	var month string
	var asCSV bool
	cmd := &cobra.Command{
		Use:   "bill",
		Short: "Show what each tenant has used in a month",
		Long: `Shows one line for each tenant that has used anything in a calendar month (UTC),
also for those that were removed since. With --csv or -o json, the numbers are
as an invoice needs them. Requests of the last ten seconds may be missing.`,
		Example: `  $ flotilla tenant bill
  $ flotilla tenant bill --month 2026-11 --csv > november.csv`,
	}
	cmd.Flags().StringVar(&month, "month", "", "the month, such as 2026-11; default this one, until now")
	cmd.Flags().BoolVar(&asCSV, "csv", false, "print comma-separated values, line by line as they come")
	return adminCommand(env, opts, cmd, func(_ context.Context, client adminClient, _ []string) error {
		ctx := cmd.Context() // callTime is for each page
		if asCSV && opts.output.json() {
			return usageError{errors.New("--csv and -o json are two formats: give one")}
		}
		if !cmd.Flags().Changed("month") {
			month = time.Now().UTC().Format("2006-01")
		}
		when, err := monthOf(month, time.Now())
		if err != nil {
			return usageError{err}
		}
		if asCSV {
			return printBillCSV(ctx, env, client, when)
		}
		var list []*adminv1.TenantUsage
		if err := eachBilled(ctx, env, client, when, func(t *adminv1.TenantUsage) error {
			list = append(list, t)
			return nil
		}); err != nil {
			return err
		}
		header := []string{"TENANT", "REQUESTS", "READ UNITS", "WRITE UNITS", "IN", "OUT", "WATCH HOURS", "STORED", "PLAN"}
		return printRows(env, opts.output.json(), list, header, func(t *adminv1.TenantUsage) []string {
			name := t.GetTenant()
			if t.GetRemoved() {
				name += fmt.Sprintf(" (number %d, removed)", t.GetNumber())
			}
			return append(usageCells(name, t.GetTotal()), t.GetPlan())
		})
	})
}

// monthOf is the hours of a month.
func monthOf(text string, now time.Time) (*flotillav1.GetUsageRequest, error) {
	start, err := time.Parse("2006-1", text)
	if err != nil || start.Unix() < 0 || start.After(now) {
		return nil, fmt.Errorf("--month is %q: give the current month or an earlier one, such as %s", text, now.UTC().Format("2006-01"))
	}
	return &flotillav1.GetUsageRequest{StartTime: timestamppb.New(start), EndTime: timestamppb.New(start.AddDate(0, 1, 0).Add(-time.Second))}, nil
}

func printBillCSV(ctx context.Context, env *Env, client adminClient, when *flotillav1.GetUsageRequest) error {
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
			t.GetTenant(), formatUint(t.GetNumber()), t.GetPlan(), strconv.FormatBool(t.GetRemoved()),
			formatUint(u.GetRequests()), formatUint(u.GetReadUnits()), formatUint(u.GetWriteUnits()), formatUint(u.GetBytesIn()),
			formatUint(u.GetBytesOut()), formatUint(u.GetWatchSeconds()), formatUint(u.GetMessages()), formatUint(u.GetStoredByteSeconds()),
		})
	}); err != nil {
		return err
	}
	w.Flush()
	return w.Error()
}

// eachBilled goes through the tenants that have used anything. One that is removed meanwhile comes only once.
func eachBilled(ctx context.Context, env *Env, client adminClient, when *flotillav1.GetUsageRequest, visit func(*adminv1.TenantUsage) error) error {
	work, ctx := errgroup.WithContext(ctx)
	pages := make(chan []*adminv1.TenantUsage) // the cluster sums up the next one while one is printed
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
		bar, billed := newProgressBar(env), make(map[uint64]bool)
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
			bar.count(len(billed), "tenants")
		}
		return nil
	})
	return work.Wait()
}

// billPage asks for a page, up to billTries times.
func billPage(ctx context.Context, client adminClient, req *adminv1.ListUsageRequest) (*adminv1.ListUsageResponse, error) {
	for tries := 1; ; tries++ {
		limited, cancel := context.WithTimeout(ctx, callTime)
		page, err := client.ListUsage(limited, req)
		cancel()
		if connect.CodeOf(err) != connect.CodeUnavailable || !connect.IsWireError(err) || tries == billTries {
			return page, err
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Duration(tries) * 100 * time.Millisecond):
		}
	}
}
