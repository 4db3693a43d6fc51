package flotilla

import (
	"context"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// QuotaReport is a tenant's usage against its limits.
type QuotaReport struct {
	// Quotas has an entry per limit. A limit per namespace or queue has an entry for the fullest, and for others with a
	// warning, up to ten in total.
	Quotas []QuotaUsage
	// Incomplete is true if the credential may not see all namespaces and queues, a namespace or node did not respond, or there
	// are more than 1,000 namespaces or queues.
	Incomplete bool
	// RejectedShare is the share of the last minute's requests that a limit rejected, from 0 to 1.
	RejectedShare float64
}

// QuotaUsage is the usage of one limit.
type QuotaUsage struct {
	// Limit is the limit's name, such as "keys_max".
	Limit string
	// Used is the current usage. Limits per node are measured on the node that responds. Request and byte rates are
	// averages over the last minute.
	Used float64
	// Max is the limit's value, or 0 for unlimited.
	Max uint64
	// Warning is true from 80% of Max, or if Rejected is not 0.
	Warning bool
	// Namespace and Queue are set for limits that apply to them.
	Namespace, Queue string
	// Rejected is the number of requests that the limit rejected in the last minute, across all nodes. Limits that are not
	// the tenant's, such as "api_key_requests_per_second", have no Used and Max.
	Rejected uint64
}

// QuotaUsage reports how close the tenant is to its limits. It requires the admin permission.
func (c *Client) QuotaUsage(ctx context.Context) (*QuotaReport, error) {
	response, err := readWithRetry(ctx, c, &flotillav1.GetQuotaUsageRequest{}, c.quotas.GetQuotaUsage)
	if err != nil {
		return nil, err
	}
	report := &QuotaReport{Incomplete: response.GetIncomplete(), RejectedShare: response.GetRejectedShare()}
	for _, q := range response.GetQuotas() {
		report.Quotas = append(report.Quotas, QuotaUsage{
			Limit: q.GetLimit(), Used: q.GetUsed(), Max: q.GetMax(), Warning: q.GetWarning(), Namespace: q.GetNamespace(), Queue: q.GetQueue(),
			Rejected: q.GetRejected(),
		})
	}
	return report, nil
}
