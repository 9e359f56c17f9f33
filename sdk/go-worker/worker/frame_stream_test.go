package worker

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// bySidecar is a frame from parti_common.streams.packed.pack, with an array that is not known yet.
var bySidecar, _ = hex.DecodeString(
	"724a99957fcc80cd0100ce00010000cfffffffffffffffff91ceffffffffdc00100101010101010101010101010101010192c400c4016b91c4017091cd7530910091c4016891a56c61746572")

func TestAPackedFrameOfTheSidecarIsReadWholeOrNotAtAll(t *testing.T) {
	want := &pb.Deliver{
		Id: []uint64{127, 128, 256, 65536, math.MaxUint64}, Partition: []uint32{math.MaxUint32}, Epoch: slices.Repeat([]uint64{1}, 16),
		Key: [][]byte{{}, {'k'}}, Payload: [][]byte{{'p'}}, TimeoutMs: []uint32{30000}, HeadersAt: []uint32{0}, Headers: [][]byte{{'h'}},
	}
	var got pb.SidecarFrame
	body := slices.Clone(bySidecar)
	valid := unpack(body, &got)
	if clear(body); !valid || !proto.Equal(got.Deliver, want) {
		t.Errorf("got %v", &got)
	}
	for end := 2; end <= bytes.LastIndexByte(bySidecar, 'h'); end++ {
		if unpack(protowire.AppendBytes([]byte{packedField}, bySidecar[2:end]), &got) || unpack(bySidecar[:end], &got) {
			t.Errorf("the first %d bytes were accepted", end)
		}
	}
}

func TestResultsArePackedOnlyIfNothingIsLost(t *testing.T) {
	for name, add := range map[string]func(*outbox){
		"":        func(*outbox) {},
		"error":   func(o *outbox) { o.result(2, nil, &pb.ErrorDetail{}) },
		"chunk":   func(o *outbox) { o.chunk(2, nil) },
		"release": func(o *outbox) { o.released(&pb.Released{}) },
		"closing": func(o *outbox) { o.closing(0) },
	} {
		out, payload := newOutbox(), bytes.Repeat([]byte("abc"), 1<<20)
		add(out)
		out.result(1, payload, nil)
		frames, _ := out.take()
		var got pb.ResultFrame
		if canPack(frames[0]) != (name == "") {
			t.Errorf("wrong with %q", name)
		} else if name == "" && !(unpack(packedBody(frames[0]), &got) && bytes.Equal(got.Payload[0], payload)) {
			t.Error("the payload has changed")
		}
	}
}

func TestAnyOtherFieldOfAWorkerFramePreventsPacking(t *testing.T) {
	fields := new(pb.WorkerFrame).ProtoReflect().Descriptor().Fields()
	for at := range fields.Len() {
		frame, field := &pb.WorkerFrame{Results: &pb.Results{}}, fields.Get(at)
		switch message := frame.ProtoReflect(); {
		case field.IsList():
			list := message.Mutable(field).List()
			list.Append(list.NewElement())
		case field.Message() != nil:
			message.Mutable(field)
		default:
			if err := proto.Unmarshal(append(protowire.AppendTag(nil, field.Number(), protowire.VarintType), 1), frame); err != nil {
				t.Fatal(err)
			}
			frame.Results = &pb.Results{}
		}
		if canPack(frame) != (field.Name() == "results") {
			t.Errorf("wrong with %s", field.Name())
		}
	}
}

func TestOnlyLargePayloadsAreWrittenFromTheirOwnBuffers(t *testing.T) {
	var p packer
	const large = largeBytesMin
	for _, sizes := range [][]int{{large}, {0}, {large, large, 1}, {1, 64 << 10, large - 1, large - 1, large - 1, large}, {large - 1}} {
		results := &pb.Results{}
		for at, size := range sizes {
			results.Id, results.Payload = append(results.Id, uint64(at)), append(results.Payload, bytes.Repeat([]byte{byte(at)}, size))
		}
		parts := p.pack(nil, &pb.WorkerFrame{Results: results})
		var got pb.ResultFrame
		if !unpack(slices.Concat(parts...), &got) || !proto.Equal(&got, &pb.ResultFrame{Id: results.Id, Payload: results.Payload}) {
			t.Errorf("the frame with %v bytes has changed", sizes)
		}
		for _, payload := range results.Payload {
			isPart := slices.ContainsFunc(parts, func(part []byte) bool { return len(payload) > 0 && &part[0] == &payload[0] })
			if isPart != (len(payload) >= large) {
				t.Errorf("wrong with %d of %v bytes", len(payload), sizes)
			}
		}
	}
}

func packedBody(frame proto.Message) []byte { return slices.Concat(new(packer).pack(nil, frame)...) }

func framed(kind byte, body ...byte) []byte {
	return append(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), kind), body...)
}

func TestAFrameStreamEndsWithItsCause(t *testing.T) {
	draining, _ := proto.Marshal(&pb.ErrorDetail{Reason: pb.Reason_REASON_DRAINING, NotExecuted: true})
	for _, each := range []struct {
		sent, answer []byte
		cause        string
	}{
		{framed(kindEnd, draining...), nil, "DRAINING (executed: NO)"},
		{framed(kindEnd), nil, "INTERNAL (executed: UNKNOWN)"},
		{framed(kindEnd, 0xff), nil, "MALFORMED_FRAME"},
		{framed(kindData, 0xff), nil, "MALFORMED_FRAME"},
		{framed(kindData, packedField, 6, 0x93, tagArray32, 0xff, 0xff, 0xff, 0xff), nil, "MALFORMED_FRAME"},
		{framed(9), nil, "kind 9"},
		{[]byte{0xff, 0xff, 0xff, 0xff, kindData}, nil, "4294967295 bytes"},
		{framed(kindPing), slices.Concat(framed(kindPing), framed(kindPong), framed(kindPing)), "silent for 13s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			written := make(chan []byte)
			go func() { all, _ := io.ReadAll(far); written <- all }()
			time.AfterFunc(pingAfter+pingTimeout/2, func() { far.Write(each.sent) })
			ctx, cancel := context.WithCancel(t.Context())
			_, err := startFrameStream[pb.SendFrame, pb.ResultFrame](ctx, near, carriesSends, nil).Recv()
			cancel()
			if got := <-written; !strings.Contains(fromStatus(err).Error(), each.cause) || !bytes.HasSuffix(got, each.answer) {
				t.Errorf("got %v after %x, want %s", err, got, each.cause)
			}
		})
	}
}

func TestLaterFramesLeaveEarlierPayloadsUnchanged(t *testing.T) {
	sizes := []int{1, 64 << 10, 64 << 10, 3 * readBufferBytes, 2 * readBufferBytes, 1}
	for less := range 32 {
		sizes = append(sizes, readBufferBytes-less)
	}
	var sent []byte
	var want, got [][]byte
	for at, size := range sizes {
		payload := [][]byte{bytes.Repeat([]byte{byte(at)}, size)}
		plain, _ := proto.Marshal(&pb.ResultFrame{Payload: payload})
		packed := packedBody(&pb.WorkerFrame{Results: &pb.Results{Payload: payload}})
		sent = append(append(sent, framed(kindData, plain...)...), framed(kindData, packed...)...)
		want = append(want, payload[0], payload[0])
	}
	near, far := net.Pipe()
	go io.Copy(io.Discard, far)
	go func() { far.Write(append(sent, framed(kindData, 1, 2)[:headBytes+1]...)); far.Close() }()
	stream := startFrameStream[pb.SendFrame, pb.ResultFrame](t.Context(), near, carriesSends, nil)
	frame, err := stream.Recv()
	for ; err == nil; frame, err = stream.Recv() {
		got = append(got, frame.Payload...)
	}
	if !slices.EqualFunc(got, want, bytes.Equal) || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a payload has changed, or %d of %d ended with %v", len(got), len(want), err)
	}
}

// distantSidecar names a socket that does not exist in this network namespace.
type distantSidecar struct {
	pb.UnimplementedRouterServer
	name string
}

func (s distantSidecar) StreamAddress(context.Context, *pb.StreamAddressRequest) (*pb.StreamAddressReply, error) {
	return &pb.StreamAddressReply{AbstractName: s.name}, nil
}

func TestASocketThatCannotBeReachedLeavesGRPC(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	sidecar := grpc.NewServer()
	pb.RegisterRouterServer(sidecar, distantSidecar{name: t.Name()})
	go sidecar.Serve(listener)
	defer sidecar.Stop()
	conn, _ := dial(listener.Addr().String())
	defer conn.Close()
	if socket, err := dialSocket(t.Context(), conn); socket != nil || err != nil {
		t.Errorf("got %v and %v", socket, err)
	}
	if !isLocal(conn.Target()) || isLocal("passthrough:///proxy:5100") {
		t.Error("only a local sidecar's socket may be used")
	}
	t.Setenv("PARTI_GRPC_ONLY", "maybe")
	if _, err := NewClient(listener.Addr().String()); err == nil || !strings.Contains(err.Error(), "maybe") {
		t.Errorf("got %v", err)
	}
}
