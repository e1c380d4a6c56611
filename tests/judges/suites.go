//go:build suites

// Keeps the modules that etcd's suites need in go.mod. `go mod tidy` also follows the tests of what a module imports.

package judges

import (
	_ "go.etcd.io/etcd/tests/v3/common"
	_ "go.etcd.io/etcd/tests/v3/e2e"
)
