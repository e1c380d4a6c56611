// The faults of a run. etcd's own failpoints are compiled into its server, so these act from outside.

package judges

import (
	"context"
	"math/rand"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// Long enough for the others to elect a leader, and to write.
const faultPeriod = 4 * electionTimeout

type fault struct {
	name   string
	inject func(ctx context.Context, cluster *cluster, leader int) error
}

var isolateLeader = fault{"the leader is cut off", func(_ context.Context, cluster *cluster, leader int) error {
	cluster.network.isolate(leader, faultPeriod)
	return nil
}}

var faults = []fault{
	{"the leader is killed", func(ctx context.Context, cluster *cluster, leader int) error {
		return cluster.killAndStart(ctx, leader)
	}},
	{"a follower is killed", func(ctx context.Context, cluster *cluster, leader int) error {
		return cluster.killAndStart(ctx, chooseFollower(leader))
	}},
	{"all members are killed", func(ctx context.Context, cluster *cluster, _ int) error {
		return cluster.killAndStart(ctx, 0, 1, 2)
	}},
	{"the leader is paused", func(_ context.Context, cluster *cluster, leader int) error {
		return pause(cluster.Procs[leader])
	}},
	{"a follower is paused", func(_ context.Context, cluster *cluster, leader int) error {
		return pause(cluster.Procs[chooseFollower(leader)])
	}},
	isolateLeader,
	{"a follower is cut off", func(_ context.Context, cluster *cluster, leader int) error {
		cluster.network.isolate(chooseFollower(leader), faultPeriod)
		return nil
	}},
}

func chooseFollower(leader int) int {
	return (leader + 1 + rand.Intn(members-1)) % members
}

func pause(member e2e.EtcdProcess) error {
	if err := member.Pause(); err != nil {
		return err
	}
	time.Sleep(faultPeriod)
	return member.Resume()
}

// on gives the fault the interface of etcd's failpoints.
func (f fault) on(cluster *cluster) failpoint.Failpoint {
	return boundFault{f, cluster}
}

type boundFault struct {
	fault
	cluster *cluster
}

func (f boundFault) Name() string {
	return f.name
}

func (f boundFault) Available(e2e.EtcdProcessClusterConfig, e2e.EtcdProcess, traffic.Profile) bool {
	return true
}

func (f boundFault) Inject(
	ctx context.Context, t *testing.T, _ *zap.Logger, _ *e2e.EtcdProcessCluster, _ time.Time, _ identity.Provider,
) ([]report.ClientReport, error) {
	if err := f.inject(ctx, f.cluster, f.cluster.WaitLeader(t)); err != nil {
		return nil, err
	}
	f.cluster.WaitLeader(t)
	return nil, nil
}
