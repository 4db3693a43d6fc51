package catalog

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// ExportOperators reads the credentials of all operators for a backup.
func (c *Catalog) ExportOperators(ctx context.Context) (*internalv1.OperatorsBackupState, error) {
	cluster, err := c.levelled(ctx, 0)
	if err != nil {
		return nil, err
	}
	state := &internalv1.OperatorsBackupState{Level: cluster.GetLevel()}
	_, err = listAs(ctx, c, span{prefix: operatorsPrefix}, func(name string, r record[*internalv1.OperatorRecord]) error {
		state.Operators = append(state.Operators, &internalv1.OperatorBackup{Name: name, Record: r.message})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return state, c.Note(ctx, tenancy.TenantRef{}, "operators", fmt.Sprintf("%d operators backed up", len(state.GetOperators())))
}

// RestoreOperators has the credentials of a backup work again. An operator whose name another one has is left out, and
// returned as taken.
func (c *Catalog) RestoreOperators(ctx context.Context, backup *internalv1.OperatorsBackupState) (restored, taken []string, err error) {
	err = retryConflicts(ctx, func() error {
		restored, taken = nil, nil
		if err := c.RequireLevel(ctx, backup.GetLevel()); err != nil {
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
		var t change
		var made []string
		for _, o := range backup.GetOperators() {
			if err := tenancy.ValidateName("operator", o.GetName()); err != nil {
				return err
			}
			switch is := present[o.GetName()]; {
			case is == nil:
				t.put(operatorKey(o.GetName()), o.GetRecord())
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
		t.replace(operatorsKey, revision, nil)
		return c.commitAudited(ctx, &t, tenancy.TenantRef{}, "operators", "restored: "+strings.Join(made, ", "))
	})
	return restored, taken, err
}
