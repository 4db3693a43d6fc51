package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// MovingCluster is the part of an AdminService client that a Move uses.
type MovingCluster interface {
	Cluster
	ListAPIKeys(ctx context.Context, req *adminv1.ListAPIKeysRequest) (*adminv1.ListAPIKeysResponse, error)
	ReceiveNamespace(ctx context.Context, req *adminv1.ReceiveNamespaceRequest) (*adminv1.ReceiveNamespaceResponse, error)
}

// A Move transfers a live namespace to another cluster. It stores no state of its own. placement/catalog/backups/transfer.go
// describes the steps, and why it is safe to stop after any of them.
type Move struct {
	Tenant, Namespace string
	From, To          MovingCluster
	// Address is where the old cluster redirects clients. It defaults to the ID of the new cluster.
	Address string
	// WithoutKeys allows the move even if the destination tenant lacks some of the source's API keys.
	WithoutKeys bool
	// AllowWiderAccess allows the move even if the destination tenant grants more access than the source.
	AllowWiderAccess bool
	// Warn is called before clients are paused, if callers may lose access or push delivery will stop. An error cancels
	// the move. It may be nil.
	Warn func(warning string) error
	// Carrier supplies the rate limit and the callbacks. Its Cluster and Place are ignored.
	Carrier Copier

	from, to Copier
}

// Moved is the result of a move.
type Moved struct {
	// Revision is the namespace's first revision in the new cluster, and Pause is how long clients were blocked.
	// Both are 0 if an earlier run completed the handover.
	Revision uint64
	Pause    time.Duration
}

const (
	// Clients are paused once a catch-up round takes at most catchUpTarget. Each slower round raises the target by
	// catchUpStep, because distant or busy clusters would never meet it.
	catchUpTarget = 50 * time.Millisecond
	catchUpStep   = 25 * time.Millisecond
)

func (m *Move) send(ctx context.Context, step adminv1.SendStep, req *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error) {
	req.Tenant, req.Namespace, req.Step = m.Tenant, m.Namespace, step
	return retry(ctx, &m.from, m.From.SendNamespace, req)
}

func (m *Move) receive(ctx context.Context, step adminv1.ReceiveStep, req *adminv1.ReceiveNamespaceRequest) (*adminv1.ReceiveNamespaceResponse, error) {
	req.Tenant, req.Namespace, req.Step = m.Tenant, m.Namespace, step
	return retry(ctx, &m.to, m.To.ReceiveNamespace, req)
}

// querySource asks the old cluster where the namespace is.
func (m *Move) querySource(ctx context.Context) (*adminv1.SendNamespaceResponse, error) {
	m.from, m.to = m.Carrier, m.Carrier
	m.from.Cluster, m.to.Cluster = m.From, m.To
	return m.send(ctx, adminv1.SendStep_SEND_STEP_LOOK, &adminv1.SendNamespaceRequest{})
}

// queryBoth queries both clusters, and checks that they are the source and destination of this move.
func (m *Move) queryBoth(ctx context.Context) (here *adminv1.SendNamespaceResponse, there *adminv1.ReceiveNamespaceResponse, err error) {
	if here, err = m.querySource(ctx); err != nil {
		return nil, nil, err
	}
	if there, err = m.receive(ctx, adminv1.ReceiveStep_RECEIVE_STEP_LOOK, &adminv1.ReceiveNamespaceRequest{}); err != nil {
		return nil, nil, err
	}
	switch other := here.GetOtherClusterId(); {
	case here.GetClusterId() == there.GetClusterId():
		err = errors.New("both addresses belong to the same cluster: to move a namespace to another shard, use `flotilla placement move-namespace`")
	case other != "" && other != there.GetClusterId():
		err = fmt.Errorf("%s/%s is served by cluster %s, which is neither the source nor the destination", m.Tenant, m.Namespace, other)
	}
	return here, there, err
}

// Prepare copies the tenant and its API keys to the new cluster, which then redirects the namespace's clients
// to the old cluster. After that, clients can be configured with both addresses.
func (m *Move) Prepare(ctx context.Context) error {
	here, _, err := m.queryBoth(ctx)
	if err != nil {
		return err
	}
	if here.GetOtherClusterId() != "" {
		return fmt.Errorf("%s/%s has already been handed over: run this command without --prepare to finish the move", m.Tenant, m.Namespace)
	}
	_, err = m.prepare(ctx, here)
	return err
}

func (m *Move) prepare(ctx context.Context, here *adminv1.SendNamespaceResponse) (ticket string, err error) {
	from := here.GetClusterId()
	if err := m.warn(ctx, here); err != nil {
		return "", err
	}
	if err := m.copyTenant(ctx, from); err != nil {
		return "", err
	}
	expected, err := m.receive(ctx, adminv1.ReceiveStep_RECEIVE_STEP_EXPECT, &adminv1.ReceiveNamespaceRequest{ClusterId: from})
	return expected.GetTicket(), err
}

// copyTenant creates the tenant in the new cluster, without namespaces. An existing tenant is not changed.
func (m *Move) copyTenant(ctx context.Context, from string) error {
	_, err := retry(ctx, &m.to, m.To.GetTenant, &adminv1.GetTenantRequest{Tenant: m.Tenant})
	missing := connect.CodeOf(err) == connect.CodeNotFound
	if err != nil && !missing {
		return err
	}
	exported, err := retry(ctx, &m.from, m.From.ExportTenant, &adminv1.ExportTenantRequest{Tenant: m.Tenant})
	if err != nil {
		return err
	}
	begin := &adminv1.BeginTenantRestoreRequest{Tenant: m.Tenant, State: exported.GetState()}
	if !missing {
		found, err := retry(ctx, &m.to, m.To.BeginTenantRestore, &adminv1.BeginTenantRestoreRequest{Tenant: m.Tenant, State: begin.GetState(), DryRun: true})
		if halfMade := err == nil && found.GetReplaces() && len(found.GetOtherBackup()) > 0; !halfMade { // by an interrupted run
			if err := m.checkKeys(ctx, from); err != nil {
				return err
			}
			return m.checkAccess(ctx)
		}
	}
	if _, err := retry(ctx, &m.to, m.To.BeginTenantRestore, begin); err != nil {
		return err
	}
	_, err = retry(ctx, &m.to, m.To.EndTenantRestore, &adminv1.EndTenantRestoreRequest{Tenant: m.Tenant, State: begin.GetState()})
	return err
}

// checkKeys rejects a destination tenant that lacks the source's API keys. It may belong to another customer.
func (m *Move) checkKeys(ctx context.Context, from string) error {
	if m.WithoutKeys {
		return nil
	}
	old, err := retry(ctx, &m.from, m.From.ListAPIKeys, &adminv1.ListAPIKeysRequest{Tenant: m.Tenant})
	if err != nil {
		return err
	}
	if len(old.GetApiKeys()) == 0 {
		return m.checkExpected(ctx, from)
	}
	there, err := retry(ctx, &m.to, m.To.ListAPIKeys, &adminv1.ListAPIKeysRequest{Tenant: m.Tenant})
	if err != nil {
		return err
	}
	for _, key := range old.GetApiKeys() {
		if !slices.ContainsFunc(there.GetApiKeys(), func(k *flotillav1.APIKey) bool { return k.GetId() == key.GetId() }) {
			return fmt.Errorf("tenant %s already exists in the other cluster, without the API key %s: if it is the same customer and its clients have keys there, add --without-keys",
				m.Tenant, key.GetId())
		}
	}
	return nil
}

// checkExpected handles a tenant without API keys. The tenants match only if the destination expects the namespace.
func (m *Move) checkExpected(ctx context.Context, from string) error {
	there, err := retry(ctx, &m.to, m.To.SendNamespace, &adminv1.SendNamespaceRequest{Tenant: m.Tenant, Namespace: m.Namespace, Step: adminv1.SendStep_SEND_STEP_LOOK})
	if err != nil && !isGone(err) || there.GetOtherClusterId() == from {
		return err
	}
	return fmt.Errorf("tenant %s already exists in the other cluster, and has no API key here to compare: if it is the same customer, add --without-keys", m.Tenant)
}

// Run moves the namespace, or resumes an interrupted move.
func (m *Move) Run(ctx context.Context) (moved Moved, err error) {
	here, there, err := m.queryBoth(ctx)
	ticket := here.GetTicket()
	if err != nil || here.GetOtherClusterId() != "" && ticket == "" {
		return moved, err
	}
	if ticket == "" {
		if ticket, err = m.prepare(ctx, here); err != nil {
			return moved, err
		}
	}
	if ticket != there.GetTicket() { // not handed over yet
		if moved, err = m.transfer(ctx, ticket, there.GetClusterId()); err != nil {
			return moved, err
		}
	}
	_, err = m.send(ctx, adminv1.SendStep_SEND_STEP_END, &adminv1.SendNamespaceRequest{Ticket: ticket})
	if err != nil {
		err = fmt.Errorf("the namespace has moved, but the old cluster still has its data: run this command again (%w)", err)
	}
	return moved, err
}

// transfer copies the namespace and hands it over.
func (m *Move) transfer(ctx context.Context, ticket, to string) (moved Moved, err error) {
	var begun *adminv1.SendNamespaceResponse
	err = whileOccupied(ctx, func() (err error) {
		begun, err = m.send(ctx, adminv1.SendStep_SEND_STEP_BEGIN, &adminv1.SendNamespaceRequest{})
		return err
	})
	if err != nil {
		return moved, err
	}
	defer func() {
		if err != nil {
			err = m.abort(ctx, begun.GetMove(), err)
		}
	}()
	r, err := m.to.beginAs(ctx, m.Tenant, m.Namespace, begun.GetState(), true)
	if err != nil {
		return moved, err
	}
	if err := r.write(ctx, nil); err != nil { // a namespace may have no rows
		return moved, err
	}
	paused, err := m.copyRows(ctx, begun.GetMove(), r)
	if err != nil {
		return moved, err
	}
	if err := m.checkAccess(ctx); err != nil { // the copy may have taken hours
		return moved, err
	}
	commit := &adminv1.SendNamespaceRequest{Move: begun.GetMove(), Ticket: ticket, ClusterId: to, Address: m.Address}
	if _, err := m.send(ctx, adminv1.SendStep_SEND_STEP_COMMIT, commit); err != nil {
		return moved, err
	}
	opened, err := m.receive(ctx, adminv1.ReceiveStep_RECEIVE_STEP_OPEN, &adminv1.ReceiveNamespaceRequest{
		Ticket: ticket, Restore: r.id, State: r.state, Parts: r.parts,
	})
	return Moved{Revision: opened.GetRevision(), Pause: time.Since(paused)}, err
}

// copyRows copies until it has nearly caught up, pauses clients, and copies the rest. It returns when the pause began.
func (m *Move) copyRows(ctx context.Context, move string, r *restore) (paused time.Time, err error) {
	var from []byte
	warned := false
	for target := catchUpTarget; len(r.state) == 0; {
		began := time.Now()
		part, err := m.send(ctx, adminv1.SendStep_SEND_STEP_READ, &adminv1.SendNamespaceRequest{Move: move, From: from})
		if err != nil {
			return paused, err
		}
		if err := r.writeAll(ctx, part.GetRows()); err != nil {
			return paused, err
		}
		from, r.state = part.GetTo(), part.GetState()
		m.to.progress(part.GetKeysDone(), part.GetKeys(), "keys")
		switch {
		case !paused.IsZero():
		case len(r.state) > 0: // paused by an earlier run
			paused = began
		case !warned && hasPushTarget(part.GetRows()):
			warned = true
			if err := m.warnOfPushTargets(); err != nil {
				return paused, err
			}
		case part.GetMore():
		case time.Since(began) > target:
			target += catchUpStep
		default:
			paused, r.Limit = time.Now(), nil
			if _, err := m.send(ctx, adminv1.SendStep_SEND_STEP_PAUSE, &adminv1.SendNamespaceRequest{Move: move}); err != nil {
				return paused, err
			}
		}
	}
	return paused, nil
}

// abort resumes service on the old cluster, unless the move is committed. It adds the outcome to the error.
func (m *Move) abort(ctx context.Context, move string, failed error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if _, err := m.send(ctx, adminv1.SendStep_SEND_STEP_UNDO, &adminv1.SendNamespaceRequest{Move: move}); err != nil {
		return fmt.Errorf("the namespace may be unavailable until you run this command again, or with --undo: %w", failed)
	}
	return fmt.Errorf("the move failed, and is safe to retry: %w", failed)
}

// Undo cancels an unfinished move and resumes service on the old cluster. It fails if the new cluster may have
// served the namespace. force skips that check: the caller guarantees that the new cluster will never serve it.
func (m *Move) Undo(ctx context.Context, force bool) error {
	here, err := m.querySource(ctx)
	if err == nil && here.GetTicket() != "" && !force {
		if here, _, err = m.queryBoth(ctx); err == nil && here.GetTicket() != "" {
			_, err = m.receive(ctx, adminv1.ReceiveStep_RECEIVE_STEP_VOID, &adminv1.ReceiveNamespaceRequest{Ticket: here.GetTicket()})
		}
	}
	if err != nil {
		return err
	}
	if here.GetOtherClusterId() != "" && here.GetTicket() == "" {
		return fmt.Errorf("%s/%s is served by cluster %s, and no move is in progress: start a move from that cluster", m.Tenant, m.Namespace, here.GetOtherClusterId())
	}
	_, err = m.send(ctx, adminv1.SendStep_SEND_STEP_UNDO, &adminv1.SendNamespaceRequest{Ticket: here.GetTicket()})
	return err
}
