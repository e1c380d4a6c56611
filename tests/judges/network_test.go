// The connections between members. etcd's proxy stops only those that are made to a member; a partition also needs
// those that the member has made itself.

package judges

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

type network struct {
	names []string
	// Bytes from or to a member wait while its lock is held.
	cables [members]sync.RWMutex
}

func replaceProxies(t *testing.T, processes *e2e.EtcdProcessCluster) *network {
	n := &network{}
	for _, process := range processes.Procs {
		n.names = append(n.names, process.Config().Name)
	}
	for member, process := range processes.Procs {
		addresses := process.Config().Proxy
		process.Config().Proxy = nil
		listener, err := net.Listen("tcp4", addresses.From.Host)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		go n.accept(listener, member, addresses.To.Host)
	}
	return n
}

func (n *network) isolate(member int, period time.Duration) {
	n.cables[member].Lock()
	defer n.cables[member].Unlock()
	time.Sleep(period)
}

func (n *network) accept(listener net.Listener, callee int, address string) {
	for {
		incoming, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer incoming.Close()
			caller := n.findCaller(incoming)
			if caller < 0 {
				return
			}
			if outgoing, err := net.Dial("tcp", address); err == nil {
				go n.forward(incoming, outgoing, caller, callee)
				n.forward(outgoing, incoming, caller, callee)
			}
		}()
	}
}

func (n *network) forward(from, to net.Conn, ends ...int) {
	defer to.Close()
	buffer := make([]byte, 64<<10)
	for {
		count, err := from.Read(buffer)
		for _, member := range ends {
			n.cables[member].RLock()
			n.cables[member].RUnlock()
		}
		if _, writeErr := to.Write(buffer[:count]); err != nil || writeErr != nil {
			return
		}
	}
}

// findCaller returns the member whose process has the other end of the connection, or -1.
func (n *network) findCaller(connection net.Conn) int {
	socket := findSocket(connection.RemoteAddr().(*net.TCPAddr).Port, connection.LocalAddr().(*net.TCPAddr).Port)
	commands, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, command := range commands {
		words, _ := os.ReadFile(command)
		member := slices.IndexFunc(n.names, func(name string) bool { return strings.Contains(string(words), "--name="+name) })
		if member < 0 {
			continue
		}
		files, _ := filepath.Glob(filepath.Join(filepath.Dir(command), "fd", "*"))
		for _, file := range files {
			if target, _ := os.Readlink(file); target == socket {
				return member
			}
		}
	}
	return -1
}

// findSocket returns the name that the socket with these ports has among the files of a process.
func findSocket(localPort, remotePort int) string {
	table, _ := os.ReadFile("/proc/net/tcp")
	hasPort := func(address string, port int) bool { return strings.HasSuffix(address, fmt.Sprintf(":%04X", port)) }
	for line := range strings.Lines(string(table)) {
		if columns := strings.Fields(line); len(columns) > 9 && hasPort(columns[1], localPort) && hasPort(columns[2], remotePort) {
			return "socket:[" + columns[9] + "]"
		}
	}
	return "no socket"
}
