package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// scrubValidFor is how long another node's scrub counts as proof. A repair that has to wait would otherwise make the others scrub nonstop.
const scrubValidFor = time.Hour

// A quorumCheck finds out whether the node's shards can do without its replicas. Another voter counts if its node has verified the
// checksums of all its files since the damage was found here, knows of no damage, and has applied everything that is committed.
type quorumCheck struct {
	self    string
	dir     *datadir.Dir
	catalog *catalog.Catalog
	host    *host.Host
	scrubOf func(ctx context.Context, node string, pass uint64) (*internalv1.ScrubResponse, error)
	// scrubs has the last scrub of each other node, by ID.
	scrubs map[string]*peerScrub
}

type peerScrub struct {
	pass  uint64
	ended time.Time
	err   error
}

// verify returns nil if every shard on this node has a verified quorum on other nodes.
func (q *quorumCheck) verify(ctx context.Context) error {
	var records *internalv1.Directory
	// A scrub can take long. The second round reuses it, and notices the damage and the membership changes since then.
	for range 2 {
		limited, cancel := context.WithTimeout(ctx, repairCallTimeout)
		read, err := q.catalog.Records(limited)
		if cancel(); err != nil {
			return errors.New("the system shard is unavailable: start all other nodes")
		}
		records = read.Directory
		q.scrubVoters(ctx, records)
	}
	for _, r := range q.dir.Replicas() {
		err := checkQuorum(records, r.Shard, q.self, func(id string) error {
			if scrub := q.scrubs[id]; scrub == nil {
				return errors.New("its files are not verified yet")
			} else if scrub.err != nil {
				return scrub.err
			}
			return q.host.Confirms(ctx, r.Shard, id)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// scrubVoters waits for a scrub of each node that shares a shard with this node.
func (q *quorumCheck) scrubVoters(ctx context.Context, records *internalv1.Directory) {
	scrubs := make(map[string]*peerScrub)
	var scrubbing sync.WaitGroup
	for _, own := range q.dir.Replicas() {
		for _, r := range records.GetPlacements()[uint64(own.Shard)].GetReplicas() {
			if id := r.GetNodeId(); scrubs[id] == nil && id != q.self {
				scrub := cmp.Or(q.scrubs[id], new(peerScrub))
				scrubs[id] = scrub
				scrubbing.Go(func() { scrub.err = q.await(ctx, id, scrub) })
			}
		}
	}
	scrubbing.Wait()
	q.scrubs = scrubs
}

func (q *quorumCheck) await(ctx context.Context, id string, scrub *peerScrub) error {
	var pass uint64
	if time.Since(scrub.ended) < scrubValidFor {
		pass = scrub.pass
	}
	for {
		response, err := q.scrubOf(ctx, id, pass)
		if err != nil {
			return err
		}
		if pass = response.GetPass(); !response.GetDone() {
			continue // the other node has waited before it responded
		}
		if pass != scrub.pass {
			scrub.pass, scrub.ended = pass, time.Now()
		}
		switch {
		case response.GetDamage() != "":
			return errors.New("its store is damaged too")
		case response.GetError() != "":
			return errors.New(response.GetError())
		default:
			return nil
		}
	}
}

// checkQuorum returns nil if the voters on other nodes that pass a check are a quorum of a shard.
func checkQuorum(records *internalv1.Directory, shard shards.ShardID, self string, check func(node string) error) error {
	placed := records.GetPlacements()[uint64(shard)]
	if placed.GetRemoved() {
		return nil
	}
	voters, verified := 0, 0
	var problems []string
	for _, r := range placed.GetReplicas() {
		switch r.GetState() {
		case internalv1.ReplicaState_REPLICA_STATE_ADDING, internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP, internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP:
			continue
		default:
			voters++ // a replica that is being promoted or removed may be a voter at this moment
		}
		if r.GetState() != internalv1.ReplicaState_REPLICA_STATE_VOTER || r.GetNodeId() == self {
			continue
		}
		if err := check(r.GetNodeId()); err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v", records.GetNodes()[r.GetNodeId()].GetName(), err))
		} else {
			verified++
		}
	}
	if quorum.Reached(verified, voters) {
		return nil
	}
	return fmt.Errorf("shard %d has no verified quorum on other nodes (%s)", shard, cmp.Or(strings.Join(problems, "; "), "too few of them vote"))
}
