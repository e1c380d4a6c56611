// Three members, started by etcd's framework.

package judges

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

const (
	members         = 3
	electionTimeout = 500 * time.Millisecond
)

type cluster struct {
	*e2e.EtcdProcessCluster
	network *network
}

func startCluster(t *testing.T) *cluster {
	// The framework gives members a second peer address only with TLS.
	config := e2e.NewConfig(
		e2e.WithClusterSize(members), e2e.WithKeepDataDir(true),
		e2e.WithPeerProxy(true), e2e.WithIsPeerTLS(true), e2e.WithIsPeerAutoTLS(true),
		e2e.WithWatchProcessNotifyInterval(100*time.Millisecond),
	)
	config.ServerConfig.ElectionMs = uint(electionTimeout.Milliseconds())
	config.ServerConfig.TickMs = config.ServerConfig.ElectionMs / 10

	processes, err := e2e.InitEtcdProcessCluster(t, config)
	if err != nil {
		t.Fatal(err)
	}
	network := replaceProxies(t, processes)
	if _, err := e2e.StartEtcdProcessCluster(t.Context(), t, processes, config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { processes.Close() })
	return &cluster{processes, network}
}

func (c *cluster) dataDirs() (dirs []string) {
	for _, member := range c.Procs {
		dirs = append(dirs, member.Config().DataDirPath)
	}
	return dirs
}

func (c *cluster) killAndStart(ctx context.Context, victims ...int) error {
	for _, victim := range victims {
		if err := c.Procs[victim].Kill(); err != nil {
			return err
		}
	}

	// A member is ready only with a quorum, so all start at once.
	var starts errgroup.Group
	for _, victim := range victims {
		starts.Go(func() error {
			if err := c.Procs[victim].Wait(ctx); err != nil {
				return err
			}
			return c.Procs[victim].Start(ctx)
		})
	}
	return starts.Wait()
}
