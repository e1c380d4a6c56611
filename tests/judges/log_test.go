// Reads the committed requests from Eyrie's log, by docs/dev/format/wal.md and command.md. The checker replays them to know
// what watches and reads of the past must return, and which of the calls without an answer took effect.

package judges

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/tests/v3/robustness/model"
)

const (
	segmentHeaderLen = 64
	recordHeaderLen  = 16

	entryRecord     = 1
	hardStateRecord = 2
)

// readCommittedRequests fails unless all members have the same log, as far as they know it to be committed.
func readCommittedRequests(dataDirs []string) (requests []model.EtcdRequest, err error) {
	var longest [][]byte
	for _, dir := range dataDirs {
		commands, err := readCommands(dir)
		if err != nil {
			return nil, err
		}
		common := min(len(commands), len(longest))
		if !slices.EqualFunc(commands[:common], longest[:common], bytes.Equal) {
			return nil, fmt.Errorf("%s has committed another log", dir)
		}
		if len(commands) > len(longest) {
			longest = commands
		}
	}

	for _, command := range longest {
		if request, isModeled := decodeCommand(command); isModeled {
			requests = append(requests, request)
		}
	}
	return requests, nil
}

// readCommands returns the command of each committed index; none for a change of members.
func readCommands(dataDir string) ([][]byte, error) {
	segments, _ := filepath.Glob(filepath.Join(dataDir, "wal", "*.wal"))
	if len(segments) != 1 {
		return nil, fmt.Errorf("%s has %d segments, and a run must fit into the first", dataDir, len(segments))
	}
	content, err := os.ReadFile(segments[0])
	if err != nil {
		return nil, err
	}

	var commands [][]byte
	var commit uint64
	for rest := content[segmentHeaderLen:]; len(rest) > recordHeaderLen && binary.LittleEndian.Uint32(rest) > 0; {
		length := int(binary.LittleEndian.Uint32(rest))
		body := rest[recordHeaderLen:][:length]
		rest = rest[(recordHeaderLen+length+7)&^7:]

		switch body[0] {
		case entryRecord:
			index := int(binary.LittleEndian.Uint64(body[2:]))
			commands = append(commands, make([][]byte, max(0, index-len(commands)))...)[:index]
			commands[index-1] = nil
			if isNormal := body[1] == 0; isNormal {
				commands[index-1] = body[18:]
			}
		case hardStateRecord:
			commit = binary.LittleEndian.Uint64(body[17:])
		}
	}
	return commands[:commit], nil
}

func decodeCommand(command []byte) (request model.EtcdRequest, isModeled bool) {
	if len(command) == 0 {
		return request, false
	}
	fields := &fields{bytes.NewBuffer(command[1:])}
	kind := fields.readByte()
	if isByTheStore := kind == 16; isByTheStore {
		kind = fields.readByte()
	}

	alone := func(operation model.EtcdOperation) model.EtcdRequest {
		return model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: []model.EtcdOperation{operation}}}
	}
	switch kind {
	case 1:
		return alone(fields.readPut()), true
	case 2:
		return alone(fields.readDelete()), true
	case 3:
		return model.EtcdRequest{Type: model.Txn, Txn: fields.readTxn()}, true
	case 4:
		return model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: fields.readInt()}}, true
	case 5:
		return model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: fields.readInt()}}, true
	case 6:
		return model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: fields.readInt()}}, true
	case 7, 10, 15: // checkpoints of leases, names of members, the cluster's version
		return request, false
	}
	panic(fmt.Sprintf("the traffic has no command of kind %d", kind))
}

// fields panics at anything that the traffic cannot have written.
type fields struct {
	*bytes.Buffer
}

func (f *fields) readTxn() *model.TxnRequest {
	txn := &model.TxnRequest{}
	for range f.readInt() {
		relation, target, operand := f.readByte(), f.readByte(), f.readInt()
		key, _ := f.readKeys()
		switch {
		case relation == 0 && target == 0:
			txn.Conditions = append(txn.Conditions, model.EtcdCondition{Key: key, ExpectedVersion: operand})
		case relation == 0 && target == 2:
			txn.Conditions = append(txn.Conditions, model.EtcdCondition{Key: key, ExpectedRevision: operand})
		default:
			panic(fmt.Sprintf("the traffic has no comparison %d of target %d", relation, target))
		}
	}
	txn.OperationsOnSuccess = f.readOperations()
	txn.OperationsOnFailure = f.readOperations()
	return txn
}

func (f *fields) readOperations() (operations []model.EtcdOperation) {
	readers := map[byte]func() model.EtcdOperation{1: f.readRange, 2: f.readPut, 3: f.readDelete}
	for range f.readInt() {
		operations = append(operations, readers[f.readByte()]())
	}
	return operations
}

func (f *fields) readRange() model.EtcdOperation {
	flags, _, _, limit := f.readByte(), f.readByte(), f.readByte(), f.readInt()
	if flags > 1 {
		panic(fmt.Sprintf("the traffic has no range with the flags %b", flags))
	}
	start, end := f.readKeys()
	options := model.RangeOptions{Start: start, End: end, Limit: limit, KeysOnly: flags == 1}
	return model.EtcdOperation{Type: model.RangeOperation, Range: options}
}

func (f *fields) readPut() model.EtcdOperation {
	_, lease, key, value := f.readByte(), f.readInt(), f.readText(), f.readText()
	options := model.PutOptions{Key: key, Value: model.ToValueOrHash(value), LeaseID: lease}
	return model.EtcdOperation{Type: model.PutOperation, Put: options}
}

func (f *fields) readDelete() model.EtcdOperation {
	f.readByte()
	key, _ := f.readKeys()
	return model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
}

func (f *fields) readKeys() (start, end string) {
	form, start := f.readByte(), f.readText()
	switch form {
	case 1:
		end = f.readText()
	case 2:
		end = "\x00"
	}
	return start, end
}

func (f *fields) readText() string {
	return string(f.Next(int(f.readInt())))
}

func (f *fields) readInt() int64 {
	value, err := binary.ReadUvarint(f)
	if err != nil {
		panic(err)
	}
	return int64(value)
}

func (f *fields) readByte() byte {
	return f.Next(1)[0]
}
