package node

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/tenancy"
)

// newOwnerEvery is how often the data directory is checked for a request of `flotilla operator recover`.
const newOwnerEvery = 2 * time.Second

// watchNewOwners creates the owner credentials that are requested in the data directory. That needs no restart, which a
// cluster without a working credential may not be able to afford.
func (n *Node) watchNewOwners(ctx context.Context) (func() error, error) {
	return n.background(ctx, func(ctx context.Context) error {
		logged := ""
		for tick := time.Tick(newOwnerEvery); ; {
			select {
			case <-ctx.Done():
				return nil
			case <-tick:
			}
			if err := n.createRequestedOwner(ctx); err != nil && ctx.Err() == nil && err.Error() != logged {
				logged = err.Error()
				n.cfg.Log.Warn("the requested owner credential could not be created yet", "err", err)
			}
		}
	}), nil
}

func (n *Node) createRequestedOwner(ctx context.Context) error {
	owner, found, err := n.dir.RequestedOwner()
	if !found {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	ctx = catalog.WithAct(ctx, catalog.Act{Actor: "node:" + n.cfg.Name, Procedure: "operator recover"})
	_, err = n.catalog.CreateOperator(ctx, catalog.Operator{
		Name: owner.Name, SecretHash: owner.SecretHash, Role: catalog.RoleOwner, Description: "recovered on the node " + n.cfg.Name,
	})
	if err != nil && !errors.As(err, new(*tenancy.AlreadyExistsError)) { // an earlier attempt may have succeeded
		return err
	}
	n.cfg.Log.Warn("created an owner credential that was requested in the data directory", "operator", owner.Name)
	return n.dir.FinishOwner(owner.Name)
}
