package signin

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Operators manages operator credentials.
type Operators struct {
	store *store.Store
	clock *clock.Clock
	audit *audit.Writer
}

// NewOperators creates the Operators from the parts of the catalog that it uses.
func NewOperators(st *store.Store, clk *clock.Clock, auditor *audit.Writer) *Operators {
	return &Operators{store: st, clock: clk, audit: auditor}
}

// operatorsMax bounds the operators.
const operatorsMax = 1000

// The roles of operators. A greater value allows more.
const (
	RoleViewer   = adminv1.OperatorRole_OPERATOR_ROLE_VIEWER
	RoleOperator = adminv1.OperatorRole_OPERATOR_ROLE_OPERATOR
	RoleOwner    = adminv1.OperatorRole_OPERATOR_ROLE_OWNER
)

// Operator is an operator's credential. Values are shared and must not be modified.
type Operator struct {
	Name        string
	SecretHash  []byte
	Role        adminv1.OperatorRole
	Description string
	CreateTime  time.Time
	// Expire is zero if the credential never expires.
	Expire time.Time
}

// isPermanentOwner reports whether the credential has the owner role and never expires.
func (o *Operator) isPermanentOwner() bool { return o.Role == RoleOwner && o.Expire.IsZero() }

func operatorOf(name string, r *internalv1.OperatorRecord) *Operator {
	return &Operator{
		Name: name, SecretHash: r.GetSecretHash(), Role: r.GetRole(), Description: r.GetDescription(),
		CreateTime: rules.TimeOf(r.GetCreateTimeMs()), Expire: rules.TimeOf(r.GetExpireTimeMs()),
	}
}

// Operator looks up an operator's credential, using the cache. It returns tenancy.ErrUnauthenticated for an
// unknown name. The caller must check the expiry.
func (c *Operators) Operator(ctx context.Context, name string) (*Operator, error) {
	return store.Find(ctx, c.store, store.OperatorKey(name), tenancy.ErrUnauthenticated, func(r *internalv1.OperatorRecord) (*Operator, error) { return operatorOf(name, r), nil })
}

// CreateOperator stores a new operator's credential. It returns an
// *tenancy.InvalidNameError, *tenancy.AlreadyExistsError or *tenancy.QuotaError.
func (c *Operators) CreateOperator(ctx context.Context, o Operator) (Operator, error) {
	if err := tenancy.ValidateName("operator", o.Name); err != nil {
		return o, err
	}
	o.CreateTime = c.clock.Now()
	err := store.RetryConflicts(ctx, func() error {
		list, revision, err := c.operators(ctx)
		if err != nil {
			return err
		}
		if len(list) >= operatorsMax {
			return &tenancy.QuotaError{Limit: "operators", Value: operatorsMax}
		}
		for _, other := range list {
			if other.Name == o.Name {
				return &tenancy.AlreadyExistsError{What: "operator", Name: o.Name}
			}
		}
		record := &internalv1.OperatorRecord{
			SecretHash: o.SecretHash, Role: o.Role, Description: o.Description, CreateTimeMs: uint64(o.CreateTime.UnixMilli()),
		}
		detail := fmt.Sprintf("operator created with the role %s", RoleName(o.Role))
		if !o.Expire.IsZero() {
			record.ExpireTimeMs = uint64(o.Expire.UnixMilli())
			detail += ", expires " + o.Expire.UTC().Format(time.RFC3339)
		}
		var t store.Txn
		t.Replace(store.OperatorsKey, revision, nil)
		t.Replace(store.OperatorKey(o.Name), 0, record)
		return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, o.Name, detail)
	})
	return o, err
}

// ListOperators lists the operators by name.
func (c *Operators) ListOperators(ctx context.Context) ([]*Operator, error) {
	list, _, err := c.operators(ctx)
	return list, err
}

// operators lists the operators, with the revision of store.OperatorsKey. Every change compares that revision, so
// concurrent deletions cannot remove the last owner.
func (c *Operators) operators(ctx context.Context) (list []*Operator, revision uint64, err error) {
	lock, err := c.store.Get(ctx, store.OperatorsKey)
	if err != nil {
		return nil, 0, fmt.Errorf("read operators from the catalog: %w", err)
	}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.OperatorsPrefix}, func(name string, r store.Record[*internalv1.OperatorRecord]) error {
		list = append(list, operatorOf(name, r.Message))
		return nil
	})
	return list, lock.GetKv().GetModRevision(), err
}

// DeleteOperator deletes an operator's credential. It returns ErrOperatorNotFound or ErrLastOwner.
func (c *Operators) DeleteOperator(ctx context.Context, name string) error {
	return store.RetryConflicts(ctx, func() error {
		list, revision, err := c.operators(ctx)
		if err != nil {
			return err
		}
		var found *Operator
		owners := 0
		for _, o := range list {
			if o.Name == name {
				found = o
			} else if o.isPermanentOwner() {
				owners++
			}
		}
		switch {
		case found == nil:
			return ErrOperatorNotFound
		case found.isPermanentOwner() && owners == 0:
			return ErrLastOwner
		}
		var t store.Txn
		t.Replace(store.OperatorsKey, revision, nil)
		t.Remove(store.OperatorKey(name))
		return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, name, "operator deleted")
	})
}

// RoleName returns a role's name, such as "viewer".
func RoleName(role adminv1.OperatorRole) string {
	switch role {
	case RoleViewer:
		return "viewer"
	case RoleOperator:
		return "operator"
	case RoleOwner:
		return "owner"
	default:
		return "none"
	}
}

// ExportOperators reads the credentials of all operators for a backup.
func (c *Operators) ExportOperators(ctx context.Context) (*internalv1.OperatorsBackupState, error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	issuers, err := store.Read(ctx, c.store, store.OperatorIssuersKey, &internalv1.IssuersRecord{})
	if err != nil {
		return nil, err
	}
	state := &internalv1.OperatorsBackupState{Level: cluster.GetLevel(), Sso: issuers.Message.GetSso()}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.OperatorsPrefix}, func(name string, r store.Record[*internalv1.OperatorRecord]) error {
		state.Operators = append(state.Operators, &internalv1.OperatorBackup{Name: name, Record: r.Message})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return state, c.audit.Commit(ctx, &store.Txn{}, tenancy.TenantRef{}, "operators", fmt.Sprintf("%d operators backed up", len(state.GetOperators())))
}

// RestoreOperators restores the credentials in a backup. Names that belong to a different credential are skipped
// and returned in taken.
func (c *Operators) RestoreOperators(ctx context.Context, backup *internalv1.OperatorsBackupState) (restored, taken []string, err error) {
	err = store.RetryConflicts(ctx, func() error {
		restored, taken = nil, nil
		if err := c.store.RequireLevel(ctx, backup.GetLevel()); err != nil {
			return err
		}
		list, revision, err := c.operators(ctx)
		if err != nil {
			return err
		}
		present := make(map[string]*Operator, len(list))
		for _, o := range list {
			present[o.Name] = o
		}
		var t store.Txn
		var made []string
		for _, o := range backup.GetOperators() {
			if err := tenancy.ValidateName("operator", o.GetName()); err != nil {
				return err
			}
			switch is := present[o.GetName()]; {
			case is == nil:
				t.Put(store.OperatorKey(o.GetName()), o.GetRecord())
				made = append(made, o.GetName())
			case !bytes.Equal(is.SecretHash, o.GetRecord().GetSecretHash()):
				taken = append(taken, o.GetName())
				continue
			}
			restored = append(restored, o.GetName())
		}
		if len(made) == 0 {
			return nil
		}
		if len(list)+len(made) > operatorsMax {
			return &tenancy.QuotaError{Limit: "operators", Value: operatorsMax}
		}
		t.Replace(store.OperatorsKey, revision, nil)
		return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, "operators", "restored: "+strings.Join(made, ", "))
	})
	if err == nil {
		err = c.restoreOperatorSSO(ctx, backup.GetSso())
	}
	return restored, taken, err
}
