package worker

import (
	"context"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// outbox gathers a worker's frames until a goroutine writes them to the stream. The credits
// and the windows of streamed replies bound its size. The sidecar reads the parts of a frame in
// field order, so an epoch's results always precede its release. The outbox owns the payloads of
// results and chunks, and recycles them when they are written.
type outbox struct {
	wake chan struct{}

	writing sync.Mutex   // held from taking frames until they are written
	stream  workerStream // nil unless write is running

	mu       sync.Mutex
	frames   []*pb.WorkerFrame
	bytes    int               // of the payloads in the last frame
	memory   []*pb.WorkerFrame // sent one at a time behind frames, so that neither holds back the other
	finished bool
}

func newOutbox() *outbox { return &outbox{wake: make(chan struct{}, 1)} }

// add is put, and wakes the writer.
func (o *outbox) add(size int, fill func(*pb.WorkerFrame)) {
	o.put(size, fill)
	notify(o.wake)
}

// put lets fill put a part of this size into the newest frame.
func (o *outbox) put(size int, fill func(*pb.WorkerFrame)) {
	o.mu.Lock()
	if len(o.frames) == 0 || o.bytes >= frameBytesTarget {
		o.frames, o.bytes = append(o.frames, &pb.WorkerFrame{}), 0
	}
	o.bytes += size
	fill(o.frames[len(o.frames)-1])
	o.mu.Unlock()
}

func resultsOf(frame *pb.WorkerFrame) *pb.Results {
	if frame.Results == nil {
		frame.Results = &pb.Results{}
	}
	return frame.Results
}

// result answers a message with a payload or, if detail is not nil, with an error.
func (o *outbox) result(id uint64, payload []byte, detail *pb.ErrorDetail) {
	o.putResult(id, payload, detail)
	notify(o.wake)
}

// putResult is result without waking the writer.
func (o *outbox) putResult(id uint64, payload []byte, detail *pb.ErrorDetail) {
	o.put(len(payload)+len(detail.GetMessage()), func(frame *pb.WorkerFrame) {
		results := resultsOf(frame)
		if detail != nil {
			results.Errors = append(results.Errors, &pb.ItemError{Position: uint32(len(results.Id)), Detail: detail})
		}
		results.Id, results.Payload = append(results.Id, id), append(results.Payload, payload)
	})
}

func (o *outbox) chunk(id uint64, payload []byte) {
	o.add(len(payload)+chunkOverhead, func(frame *pb.WorkerFrame) {
		results := resultsOf(frame)
		if results.Chunks == nil {
			results.Chunks = &pb.Chunks{}
		}
		chunks := results.Chunks
		chunks.Id, chunks.Payload = append(chunks.Id, id), append(chunks.Payload, payload)
	})
}

func (o *outbox) started(started *pb.Started) {
	o.add(0, func(frame *pb.WorkerFrame) { frame.Started = append(frame.Started, started) })
}

func (o *outbox) released(released *pb.Released) {
	o.add(len(released.Error), func(frame *pb.WorkerFrame) { frame.Released = append(frame.Released, released) })
}

// releasedWithMemory sends memory in pieces, and the release with the last of them.
func (o *outbox) releasedWithMemory(released *pb.Released, pieces []*pb.MemoryPiece) {
	o.mu.Lock()
	for _, piece := range pieces {
		o.memory = append(o.memory, &pb.WorkerFrame{Memory: piece})
	}
	o.memory[len(o.memory)-1].Released = []*pb.Released{released}
	o.mu.Unlock()
	notify(o.wake)
}

func (o *outbox) prepared(partition int) {
	o.add(0, func(frame *pb.WorkerFrame) { frame.Prepared = append(frame.Prepared, uint32(partition)) })
}

func (o *outbox) load(load *pb.Load) { o.add(0, func(frame *pb.WorkerFrame) { frame.Load = load }) }

func (o *outbox) closing(within time.Duration) {
	o.add(0, func(frame *pb.WorkerFrame) { frame.Closing, frame.ClosingWithinMs = true, milliseconds(within) })
}

// finish half-closes the stream once everything is written.
func (o *outbox) finish() {
	o.mu.Lock()
	o.finished = true
	o.mu.Unlock()
	notify(o.wake)
}

func (o *outbox) take() (frames []*pb.WorkerFrame, finished bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if frames, o.frames = o.frames, nil; len(o.memory) > 0 {
		frames = append(frames, o.memory[0])
		o.memory[0], o.memory = nil, o.memory[1:]
	}
	return frames, o.finished
}

// write writes frames until the outbox is finished or the stream ends.
func (o *outbox) write(ctx context.Context, stream workerStream) {
	o.writing.Lock()
	defer o.writing.Unlock()
	o.stream = stream
	defer func() { o.stream = nil }()
	for ctx.Err() == nil {
		switch frames, finished := o.take(); {
		case len(frames) > 0:
			if !o.send(frames) {
				return
			}
		case finished:
			_ = stream.CloseSend() // Recv returns the cause of a failure
			return
		default:
			awaitWork(ctx, o.wake, &o.writing, o.isNextFrameFull)
		}
	}
}

// isNextFrameFull reports whether the oldest waiting frame takes no more parts.
func (o *outbox) isNextFrameFull() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.frames) > 1 || len(o.frames) == 1 && o.bytes >= frameBytesTarget
}

// writeNow writes the waiting frames if the writer is idle, and reports whether it has. That is
// faster than waking the writer.
func (o *outbox) writeNow() bool {
	if !o.writing.TryLock() {
		return false
	}
	defer o.writing.Unlock()
	if o.stream == nil {
		return false
	}
	frames, _ := o.take()
	return o.send(frames)
}

// send reports whether the frames were written. If not, Recv returns the cause. It needs o.writing.
func (o *outbox) send(frames []*pb.WorkerFrame) bool {
	// Unlike a frame stream, gRPC may still read a frame after Send has returned.
	_, recycles := o.stream.(*frameStream[pb.WorkerFrame, pb.SidecarFrame])
	for _, frame := range frames {
		if o.stream.Send(frame) != nil {
			return false
		}
		if recycles {
			recycleReplies(frame.Results.GetPayload())
			recycleReplies(frame.Results.GetChunks().GetPayload())
		}
	}
	return true
}

// milliseconds converts a timeout for a frame, in which 0 would mean the default.
func milliseconds(timeout time.Duration) uint32 {
	return uint32(max(1, min(timeout, timeoutMax).Milliseconds()))
}
