package worker

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/protobuf/proto"
)

// filled returns the large payload of a message.
func filled(id uint64) []byte { return bytes.Repeat([]byte{byte(id)}, largeBytesMin) }

func (r *rig) deliverLarge(streamed bool) {
	r.lastID++
	frame := &pb.Deliver{Id: []uint64{r.lastID}, Epoch: []uint64{1}, Payload: [][]byte{filled(r.lastID)}}
	if streamed {
		frame.Streams = &pb.Streams{At: []uint32{0}}
	}
	r.play(&pb.SidecarFrame{Deliver: frame})
}

// packedStream returns a worker's stream, and the sidecar's end. A write lasts until it is read.
func packedStream(t *testing.T) (workerStream, *frameStream[pb.SidecarFrame, pb.WorkerFrame]) {
	near, far := net.Pipe()
	t.Cleanup(func() { far.Close() })
	stream := &frameStream[pb.WorkerFrame, pb.SidecarFrame]{socket: near, fail: func(error) {}}
	stream.packed.Store(true)
	return stream, &frameStream[pb.SidecarFrame, pb.WorkerFrame]{in: bufio.NewReaderSize(far, readBufferBytes)}
}

// nextPayloads returns the chunks and the replies in the next frame that a worker writes.
func nextPayloads(t *testing.T, sidecar *frameStream[pb.SidecarFrame, pb.WorkerFrame]) [][]byte {
	var packed pb.ResultFrame
	var plain pb.WorkerFrame
	if _, err := sidecar.read(); err != nil {
		t.Fatal(err)
	}
	if isPacked(sidecar.body) && unpack(sidecar.body, &packed) {
		return packed.Payload
	}
	if err := proto.Unmarshal(sidecar.body, &plain); err != nil {
		t.Fatal(err)
	}
	return slices.Concat(plain.Results.GetChunks().GetPayload(), plain.Results.GetPayload())
}

func TestRecyclingChangesNoReplyAndNoBufferOfTheApplication(t *testing.T) {
	for _, streamed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var kept [][]byte
			r := newRig(t, Worker{Handle: func(_ context.Context, m *Message) ([]byte, error) {
				if kept = append(kept, m.Data); streamed {
					_, _ = m.Write(m.Data) // the test misses the chunk if this fails
				}
				return m.Data, nil
			}}).start(1)
			stream, sidecar := packedStream(t)
			r.out.stream = stream // without a writer, whose wait for a mutex would block synctest.Wait
			var want, got [][]byte
			for range 20 {
				for range 4 { // the first reply is being written while the others are copied
					r.deliverLarge(streamed)
					if want = append(want, filled(r.lastID)); streamed {
						want = append(want, filled(r.lastID))
					}
				}
				for len(got) < len(want) {
					go r.out.writeNow()
					got = append(got, nextPayloads(t, sidecar)...)
					synctest.Wait()
				}
			}
			if slices.SortFunc(got, bytes.Compare); !slices.EqualFunc(got, want, bytes.Equal) {
				t.Error("a reply or a chunk has changed")
			}
			if !slices.EqualFunc(kept, slices.CompactFunc(want, bytes.Equal), bytes.Equal) {
				t.Error("the data of a message has changed")
			}
		})
	}
}

// discarding is a socket whose peer reads everything immediately.
type discarding struct{ net.Conn }

func (discarding) Write(p []byte) (int, error) { return io.Discard.Write(p) }

func TestOnlyAFrameStreamRecyclesReplies(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection empties the pools
	for recycles, stream := range map[bool]workerStream{
		true:  &frameStream[pb.WorkerFrame, pb.SidecarFrame]{socket: discarding{}},
		false: &recorder[pb.WorkerFrame, pb.SidecarFrame]{},
	} {
		out, buffers := newOutbox(), map[*byte]bool{}
		out.stream = stream
		const replies = 100 // with the race detector, a pool drops some buffers
		for id := range uint64(replies) {
			reply := copyOfReply(filled(id))
			buffers[&reply[0]] = true
			out.putResult(id, reply, nil)
			out.writeNow()
		}
		if recycles != (len(buffers) < replies) {
			t.Errorf("%T: %d replies had %d buffers", stream, replies, len(buffers))
		}
	}
}

func TestASmallPayloadNeverHoldsALargeBuffer(t *testing.T) {
	for range 100 {
		recycle(pooledCopy(make([]byte, 64<<10)))
		if size := cap(*pooledCopy(make([]byte, 256))); size > 1<<10 {
			t.Fatalf("256 bytes hold %d", size)
		}
	}
}
