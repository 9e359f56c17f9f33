package worker

import (
	"context"
	"fmt"
	"slices"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// arrivingMemory joins the pieces of memory that follow an assignment.
type arrivingMemory struct {
	data     []byte
	complete bool
	whole    chan struct{}
}

func (m *arrivingMemory) add(piece *pb.MemoryPiece) error {
	if m.complete || piece.Offset != uint64(len(m.data)) || piece.Offset+uint64(len(piece.Data)) > piece.SizeBytes {
		return malformed("a piece of memory that does not continue the previous one")
	}
	m.data = append(m.data, piece.Data...)
	if m.complete = uint64(len(m.data)) == piece.SizeBytes; m.complete {
		close(m.whole)
	}
	return nil
}

// wait returns the whole memory and forgets it, or nil if ctx ends first.
func (m *arrivingMemory) wait(ctx context.Context) (data []byte) {
	select {
	case <-m.whole:
		data, m.data = m.data, nil
	case <-ctx.Done():
	}
	return data
}

// checkWarm warns if only one of the two things that a warm move needs is there.
func (e *epoch) checkWarm(opened Partition) {
	switch _, warm := opened.(WarmPartition); {
	case !warm && e.MemoryFormat != "":
		e.warnOnce(fmt.Sprintf("parti: MemoryFormat has no effect, because %T has no method Memory() ([]byte, error): "+
			"check its signature and its receiver", opened))
	case warm && e.MemoryFormat == "":
		e.warnOnce(fmt.Sprintf("parti: the method Memory of %T is never called: set MemoryFormat", opened))
	}
}

// piecesOf cuts memory into pieces. Memory above the limit becomes one empty piece with its size,
// so that the sidecar counts it.
func (e *epoch) piecesOf(memory []byte) (pieces []*pb.MemoryPiece) {
	size, limit := uint64(len(memory)), e.welcome.MemoryBytesMax
	if size > limit {
		if memory = nil; limit > 0 {
			e.Logger.Warn("parti: a partition starts cold, because its memory exceeds memory_bytes_max",
				"partition", e.partition, "bytes", size, "limit", limit)
		} else {
			e.warnOnce("parti: MemoryFormat has no effect, because the sidecar's memory_bytes_max is 0")
		}
	}
	chunks := slices.Collect(slices.Chunk(memory, memoryPieceBytes))
	for number := range max(1, len(chunks)) {
		pieces = append(pieces, &pb.MemoryPiece{
			Partition: uint32(e.partition), Epoch: e.number,
			SizeBytes: size, Offset: uint64(number * memoryPieceBytes), Data: element(chunks, number),
		})
	}
	return pieces
}

// preparation is a call of Prepare ahead of an assignment.
type preparation struct {
	cancel context.CancelFunc
	begun  bool // guarded by server.mu
	done   chan struct{}
	result any
	err    error
}

// prepare begins or drops a preparation, as the sidecar orders. It needs a.mu.
func (a *attachment) prepare(order *pb.Prepare) {
	partition := int(order.Partition)
	switch p := a.preparations[partition]; {
	case order.Abandoned && p != nil:
		p.cancel()
		delete(a.preparations, partition)
	case order.Abandoned || a.Prepare == nil:
	case p == nil:
		ctx, cancel := context.WithCancel(a.ctx)
		p = &preparation{cancel: cancel, done: make(chan struct{})}
		a.preparations[partition] = p
		go a.prepareAhead(ctx, partition, p)
	default:
		select {
		case <-p.done:
			a.out.prepared(partition)
		default:
		}
	}
}

func (a *attachment) prepareAhead(ctx context.Context, partition int, p *preparation) {
	select {
	case a.ahead <- struct{}{}:
		defer func() { <-a.ahead }()
	case <-ctx.Done():
		return
	}
	a.mu.Lock()
	p.begun = ctx.Err() == nil
	a.mu.Unlock()
	if !p.begun {
		return
	}
	from := source{what: "Prepare", partition: partition}
	p.err = a.call(ctx, from, func() (err error) { p.result, err = a.callPrepare(ctx, partition); return err })
	a.report(ctx, "parti: Prepare failed", from, p.err)
	wanted := ctx.Err() == nil
	close(p.done)
	if wanted {
		a.out.prepared(partition)
	}
}

func (a *attachment) callPrepare(ctx context.Context, partition int) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return a.Prepare(ctx, partition)
}

// claimPreparation removes the preparation of an assigned partition, and returns it if it has
// begun. One that still waits for its turn is dropped, because the partition is paused from now on.
// It needs a.mu.
func (a *attachment) claimPreparation(partition int) *preparation {
	p := a.preparations[partition]
	delete(a.preparations, partition)
	if p != nil && !p.begun {
		p.cancel()
		return nil
	}
	return p
}

// prepared returns what Prepare has returned ahead, and calls it now if it did not run or failed.
func (e *epoch) prepared(ahead *preparation) (any, error) {
	if ahead != nil {
		defer ahead.cancel()
		select {
		case <-ahead.done:
			if ahead.err == nil {
				return ahead.result, nil
			}
		case <-e.alive.Done():
		}
	}
	if e.Prepare == nil || e.alive.Err() != nil {
		return nil, nil
	}
	var result any
	err := e.callback("Prepare", func() (err error) { result, err = e.callPrepare(e.alive, e.partition); return err })
	return result, err
}
