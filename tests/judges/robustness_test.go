// Package judges runs the traffic, the model and the watch checks of etcd's robustness tests against Eyrie.
// `cargo xtask judge` builds it, together with etcd's suites `common` and `e2e`.
package judges

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"go.etcd.io/etcd/tests/v3/framework"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

const (
	// Traffic runs this long before and after the fault.
	calmPeriod = time.Second
	// The checker's time for one history. If it has not decided by then, the run fails.
	checkLimit = 2 * time.Minute
)

var runNumber = flag.Int("number", 0, "selects the fault and the traffic")

// Their number has no divisor in common with that of the faults, so consecutive runs have every pair.
var traffics = []struct {
	name    string
	traffic traffic.Traffic
}{
	{"puts, deletes and leases", traffic.EtcdPutDeleteLease},
	{"Kubernetes", traffic.Kubernetes},
	{"puts", traffic.EtcdPut},
	{"Kubernetes with many deletes", traffic.KubernetesCreateDelete},
}

func TestMain(m *testing.M) {
	framework.E2eTestRunner.TestMain(m)
}

func TestHistoryIsCorrect(t *testing.T) {
	cluster := startCluster(t)
	fault, load := faults[*runNumber%len(faults)], traffics[*runNumber%len(traffics)]
	fmt.Printf("scenario: %s; %s\n", fault.name, load.name)

	result := judge(t, cluster, fault, load.traffic)

	// The checker leaves out later checks without an error, so each must be seen to succeed.
	for name, check := range map[string]validate.Result{
		"assumptions":   result.Assumptions,
		"linearization": result.Linearization.Result,
		"watches":       result.Watch,
		"past reads":    result.Serializable,
	} {
		if check.Status != validate.Success {
			t.Errorf("%s: %q", name, check)
		}
	}
}

func TestPlantedStaleReadIsFound(t *testing.T) {
	cluster := startCluster(t)
	plantStaleReads(t, cluster)

	result := judge(t, cluster, isolateLeader, traffic.EtcdPut)

	if result.Linearization.Status != validate.Failure {
		t.Errorf("the checker did not call the history illegal: %q", result.Linearization.Result)
	}
}

// judge records a history with one fault, stops the cluster, and compares the history with the model.
func judge(t *testing.T, cluster *cluster, fault fault, load traffic.Traffic) validate.RobustnessResult {
	logger := zaptest.NewLogger(t)
	history := record(t, logger, cluster, fault, load)
	if err := client.CheckEndOfTestHashKV(t.Context(), cluster.EtcdProcessCluster); err != nil {
		t.Error(err)
	}
	if err := cluster.Stop(); err != nil {
		t.Fatal(err)
	}

	committed, err := readCommittedRequests(cluster.dataDirs())
	if err != nil {
		t.Fatal(err)
	}
	config := validate.Config{ExpectRevisionUnique: load.ExpectUniqueRevision()}
	return validate.ValidateAndReturnVisualize(logger, config, history, committed, checkLimit)
}

func record(t *testing.T, logger *zap.Logger, cluster *cluster, fault fault, load traffic.Traffic) []report.ClientReport {
	began, ids := time.Now(), identity.NewIDProvider()
	callers, watchers := client.NewSet(ids, began), client.NewSet(ids, began)
	defer callers.Close()
	defer watchers.Close()

	lastRevision, watchEnd := make(chan int64, 1), make(chan error, 1)
	go func() {
		watchEnd <- client.CollectClusterWatchEvents(t.Context(), client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: cluster.EndpointsGRPC(), MaxRevisionChan: lastRevision, ClientSet: watchers,
		})
	}()

	// The traffic ends when it is told about the fault.
	injected := make(chan report.FailpointInjection, 1)
	go func() {
		defer close(injected)
		time.Sleep(calmPeriod)
		outcome, err := failpoint.Inject(t.Context(), t, logger, cluster.EtcdProcessCluster, fault.on(cluster), began, ids)
		if err != nil {
			t.Error(err)
			return
		}
		time.Sleep(calmPeriod)
		injected <- outcome.FailpointInjection
	}()

	profile := traffic.Profile{
		KeyValue: &traffic.KeyValueMedium, Watch: &traffic.WatchDefault, Compaction: &traffic.CompactionDefault,
	}
	calls := traffic.SimulateTraffic(t.Context(), t, logger, cluster.EtcdProcessCluster, profile, load, injected, callers)
	lastRevision <- report.OperationsMaxRevision(calls)
	if err := <-watchEnd; err != nil {
		t.Error(err)
	}
	return slices.Concat(callers.Reports(), watchers.Reports())
}
