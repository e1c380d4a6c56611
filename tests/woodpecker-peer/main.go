// Writes and reads a log with Woodpecker's own module, as Milvus does. Each release has a file `v<release>.mod`.
//
// usage: woodpecker-peer CONFIG_FILE ETCD_ADDRESS LOG_NAME
//
// It answers each line of its input with one line of JSON, which begins with "= ". Other output is Woodpecker's log.
//
//	{"append": {"properties": {…}, "payload": "BASE64"}}   → {"segment": 0, "entry": 0}
//	{"read": 3}                                            → the first three messages, each with its segment and entry
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/zilliztech/woodpecker/common/config"
	"github.com/zilliztech/woodpecker/woodpecker"
	"github.com/zilliztech/woodpecker/woodpecker/log"
)

const commandLimit = 60 * time.Second

type message struct {
	Segment    int64             `json:"segment"`
	Entry      int64             `json:"entry"`
	Properties map[string]string `json:"properties"`
	Payload    []byte            `json:"payload"`
}

type command struct {
	Append *message `json:"append"`
	Read   int      `json:"read"`
}

func main() {
	handle := openLog(os.Args[1], os.Args[2], os.Args[3])
	// This ends the segments of earlier writers, as a start of Milvus does.
	writer := must(openWriter(handle))
	answer("ready")

	input := json.NewDecoder(os.Stdin)
	for {
		var next command
		err := input.Decode(&next)
		if err == io.EOF {
			return
		}
		check(err)

		ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
		if next.Append != nil {
			answer(appendMessage(ctx, writer, *next.Append))
		} else {
			answer(readMessages(ctx, handle, next.Read))
		}
		cancel()
	}
}

func openLog(configFile, etcd, name string) log.LogHandle {
	ctx := context.Background()
	settings := must(config.NewConfiguration(configFile))
	setEndpoint(&settings.Etcd.Endpoints, etcd)
	client := must(woodpecker.NewEmbedClientFromConfig(ctx, settings))

	if !must(client.LogExists(ctx, name)) {
		check(client.CreateLog(ctx, name))
	}
	return must(client.OpenLog(ctx, name))
}

// Where a release has a writer without a lock in etcd, Milvus uses that one.
func openWriter(handle log.LogHandle) (log.LogWriter, error) {
	type withoutLock interface {
		OpenInternalLogWriter(context.Context) (log.LogWriter, error)
	}
	if opener, ok := handle.(withoutLock); ok {
		return opener.OpenInternalLogWriter(context.Background())
	}
	return handle.OpenLogWriter(context.Background())
}

// The setting is a text in some releases, and a list in others.
func setEndpoint(setting any, address string) {
	switch setting := setting.(type) {
	case *string:
		*setting = address
	case *[]string:
		*setting = []string{address}
	default:
		check(fmt.Errorf("the endpoints of etcd have the unknown type %T", setting))
	}
}

func appendMessage(ctx context.Context, writer log.LogWriter, one message) message {
	result := writer.Write(ctx, &log.WriteMessage{Payload: one.Payload, Properties: one.Properties})
	check(result.Err)
	return message{Segment: result.LogMessageId.SegmentId, Entry: result.LogMessageId.EntryId}
}

func readMessages(ctx context.Context, handle log.LogHandle, count int) []message {
	reader := must(handle.OpenLogReader(ctx, &log.LogMessageId{SegmentId: 0, EntryId: 0}, "peer"))
	defer reader.Close(ctx)

	messages := []message{}
	for len(messages) < count {
		one := must(reader.ReadNext(ctx))
		messages = append(messages, message{one.Id.SegmentId, one.Id.EntryId, one.Properties, one.Payload})
	}
	return messages
}

func answer(value any) {
	fmt.Printf("= %s\n", must(json.Marshal(value)))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
