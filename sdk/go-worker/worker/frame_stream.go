package worker

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// The kinds of frames, as proto/parti/v1/stream.proto lists them.
const (
	kindHello byte = iota + 1
	kindAccepted
	kindData
	kindEnd
	kindPing
	kindPong
	kindDone
)

const (
	carriesSends, carriesWorker = 1, 2 // the values of AppStreamKind
	headBytes                   = 5    // the length of the body, and its kind
)

// frameStream carries the frames of a gRPC stream on a plain socket, which costs both sides less.
type frameStream[Out, In any] struct {
	ctx        context.Context // its end closes the socket
	fail       context.CancelCauseFunc
	socket     net.Conn
	packed     atomic.Bool  // the sidecar reads packed frames
	silence    atomic.Int64 // the time since the last frame, as watch has counted it
	ping, pong chan struct{}

	in    *bufio.Reader
	body  []byte // a part of in's buffer or of large, valid until the next read
	large []byte // reused for the frames that exceed in's buffer

	mu     sync.Mutex
	out    []byte // reused by each frame that is not packed
	packer packer
}

// startFrameStream sends the hello, with a worker's first frame, and owns the socket until ctx ends.
func startFrameStream[Out, In any](ctx context.Context, socket net.Conn, carries byte, first proto.Message) *frameStream[Out, In] {
	s := &frameStream[Out, In]{
		socket: socket, in: bufio.NewReaderSize(socket, readBufferBytes),
		ping: make(chan struct{}, 1), pong: make(chan struct{}, 1),
	}
	s.ctx, s.fail = context.WithCancelCause(ctx)
	go s.watch()
	serialized, err := proto.Marshal(first)
	if err != nil {
		s.fail(err)
	}
	const kindTag, firstTag, packedTag = 1 << 3, 2<<3 | 2, 3 << 3 // the fields of AppStreamHello
	if s.control(kindHello, protowire.AppendBytes([]byte{kindTag, carries, packedTag, 1, firstTag}, serialized)) == nil {
		go s.writePings()
	}
	return s
}

// watch closes the socket when the stream ends or the sidecar stays silent. It counts its own
// rounds, so that a process which was paused reads what has arrived before it gives up.
func (s *frameStream[Out, In]) watch() {
	defer s.socket.Close()
	for sleep(s.ctx, watchInterval) {
		switch silence := time.Duration(s.silence.Add(int64(watchInterval))); silence {
		case pingAfter:
			notify(s.ping)
		case pingAfter + pingTimeout:
			s.fail(fmt.Errorf("the sidecar was silent for %v", silence))
		}
	}
}

// writePings writes pings and pongs, so that neither Recv nor watch waits for a full socket.
func (s *frameStream[Out, In]) writePings() {
	for err := error(nil); err == nil; {
		select {
		case <-s.ping:
			err = s.control(kindPing, nil)
		case <-s.pong:
			err = s.control(kindPong, nil)
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *frameStream[Out, In]) control(kind byte, body []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.write(net.Buffers{append([]byte{0, 0, 0, 0, kind}, body...)})
}

// write fills in the length of a frame, and writes it. It needs s.mu.
func (s *frameStream[Out, In]) write(frame net.Buffers) (err error) {
	binary.BigEndian.PutUint32(frame[0], uint32(sizeOf(frame)-headBytes))
	if len(frame) == 1 { // a plain write is cheaper than a vectored one
		_, err = s.socket.Write(frame[0])
	} else {
		_, err = new(frame).WriteTo(s.socket)
	}
	if err != nil { // Recv gets some time to read the reason that the sidecar may have sent
		time.AfterFunc(streamEndTimeout, func() { s.fail(err) })
	}
	return err
}

func (s *frameStream[Out, In]) CloseSend() error { return s.control(kindDone, nil) }

func (s *frameStream[Out, In]) Send(frame *Out) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	message, head := any(frame).(proto.Message), []byte{0, 0, 0, 0, kindData}
	if s.packed.Load() && canPack(message) {
		return s.write(s.packer.pack(head, message))
	}
	if s.out, err = (proto.MarshalOptions{}).MarshalAppend(append(s.out[:0], head...), message); err != nil {
		s.fail(err)
		return err
	}
	return s.write(net.Buffers{s.out})
}

func (s *frameStream[Out, In]) Recv() (*In, error) {
	for {
		kind, err := s.read()
		if errors.Is(err, io.EOF) && s.ctx.Err() == nil {
			return nil, fmt.Errorf("the sidecar has closed the stream: %w", err)
		} else if err != nil {
			s.fail(err)
			return nil, context.Cause(s.ctx)
		}
		switch s.silence.Store(0); kind {
		case kindAccepted, kindData:
			return s.decode()
		case kindEnd:
			var detail pb.ErrorDetail
			if proto.Unmarshal(s.body, &detail) != nil {
				return nil, malformed("a reason that cannot be read")
			}
			return nil, fromDetail(&detail)
		case kindPing:
			notify(s.pong)
		case kindPong:
		default:
			return nil, malformed(fmt.Sprint("a frame of kind ", kind))
		}
	}
}

// read reads the next frame into s.body, and returns its kind.
func (s *frameStream[Out, In]) read() (byte, error) {
	head, err := s.in.Peek(headBytes)
	if err != nil {
		return 0, err
	}
	size, kind := binary.BigEndian.Uint32(head), head[headBytes-1]
	if size > grpcBytesMax {
		return 0, malformed(fmt.Sprintf("a frame of %d bytes", size))
	}
	_, _ = s.in.Discard(headBytes) // they are buffered
	if size > readBufferBytes {
		s.large = slices.Grow(s.large[:0], int(size))[:size]
		s.body = s.large
		_, err = io.ReadFull(s.in, s.body)
		return kind, err
	}
	if s.body, err = s.in.Peek(int(size)); errors.Is(err, io.EOF) && len(s.body) > 0 {
		err = io.ErrUnexpectedEOF
	}
	_, _ = s.in.Discard(len(s.body))
	return kind, err
}

// decode decodes s.body into a frame that shares no memory with it.
func (s *frameStream[Out, In]) decode() (*In, error) {
	frame := new(In)
	message := any(frame).(interface {
		proto.Message
		GetWelcome() *pb.Welcome
	})
	if isPacked(s.body) && unpack(s.body, message) {
		return frame, nil
	}
	if isPacked(s.body) || proto.Unmarshal(s.body, message) != nil {
		return nil, malformed("a frame that cannot be read")
	}
	if message.GetWelcome().GetPacked() {
		s.packed.Store(true)
	}
	return frame, nil
}
