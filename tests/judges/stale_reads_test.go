// A planted fault, which shows that a run can fail: members answer reads from their own data without asking the leader.

package judges

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

// The number of `serializable` in a RangeRequest.
const serializableField = 7

// plantStaleReads puts a relay between each member and its clients.
func plantStaleReads(t *testing.T, cluster *cluster) {
	for _, member := range cluster.Procs {
		address := strings.TrimPrefix(member.Config().ClientURL, "http://")
		connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
			return relay(call, connection)
		}))
		go server.Serve(listener)
		t.Cleanup(func() {
			server.Stop()
			connection.Close()
		})
		member.Config().ClientURL = "http://" + listener.Addr().String()
	}
}

// relay passes on any call. An empty message keeps all fields as unknown ones.
func relay(call grpc.ServerStream, connection *grpc.ClientConn) error {
	method, _ := grpc.MethodFromServerStream(call)
	onward, err := connection.NewStream(call.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}

	go func() {
		defer onward.CloseSend()
		for request := new(emptypb.Empty); call.RecvMsg(request) == nil; request = new(emptypb.Empty) {
			if method == "/etcdserverpb.KV/Range" {
				fields := protowire.AppendTag(request.ProtoReflect().GetUnknown(), serializableField, protowire.VarintType)
				request.ProtoReflect().SetUnknown(protowire.AppendVarint(fields, 1))
			}
			if onward.SendMsg(request) != nil {
				return
			}
		}
	}()

	for {
		response := new(emptypb.Empty)
		if err := onward.RecvMsg(response); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := call.SendMsg(response); err != nil {
			return err
		}
	}
}
