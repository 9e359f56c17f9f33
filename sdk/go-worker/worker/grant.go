package worker

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/zeebo/xxh3"
)

// Partition is what [Worker.Open] has loaded for one epoch of a partition.
type Partition interface {
	// Handle returns the reply to a message, as [Worker.Handle] does.
	Handle(ctx context.Context, m *Message) ([]byte, error)

	// Close is called once, after the last handler and all background work have returned. If
	// graceful is true, the next owner waits for Close, for at most the setting handover_ms.
	// Otherwise the epoch was cut off, and another owner may be running already. An error is logged.
	//
	// If the lease has expired during a move, Close waits for its renewal or for the cut-off.
	Close(graceful bool) error
}

// WarmPartition is a partition that leaves its memory to the next owner. It needs a
// [Worker.MemoryFormat]. A crash loses the memory, so it must not be the only copy.
type WarmPartition interface {
	Partition

	// Memory is called just before a graceful Close. The next owner gets the result as
	// [Grant.Memory], unless it is nil or either call fails.
	Memory() ([]byte, error)
}

// Grant is this worker's ownership of one partition under one epoch.
type Grant struct {
	Partition int
	// Epoch is the fencing token. It rises from owner to owner.
	Epoch int64

	// Count is the number of partitions: this epoch holds the keys k with
	// PartitionOf(k, Count) == Partition. A split raises it.
	Count int
	// FormerCounts are the values of Count before each split, oldest first.
	FormerCounts []int
	// Ancestors are the other partitions that held these keys before a split, the parent first.
	Ancestors []Ancestor

	// Memory is what the previous owner left, or nil. After a split it is the parent's, with the
	// keys of other partitions. Like Prepared, it is set only during Open.
	Memory []byte
	// Prepared is the result of [Worker.Prepare].
	Prepared any

	epoch *epoch
}

// Ancestor is a partition that held a grant's keys under epochs below Epoch, when there were Count
// partitions. Before reading its data, raise its fence to at least Epoch. Never raise it to the
// grant's epoch, because the ancestor still serves other keys.
type Ancestor struct {
	Partition int
	Epoch     int64
	Count     int
}

// Held reports whether the lease holds at this moment, so that no other worker owns the partition.
// After false it becomes true again if the lease is renewed under the same epoch. A process can be
// paused right after the check, so protect a database with the epoch instead.
func (g *Grant) Held() bool { return g.epoch.held() }

// Ending returns a channel that is closed when the partition begins to leave this worker. Its move
// waits for the running handlers, so a long one should return then.
func (g *Grant) Ending() <-chan struct{} { return g.epoch.serving.Done() }

// Go runs background work of the partition in a goroutine, after Open has succeeded and only while
// the lease holds. The context ends when the lease expires and when the partition begins to leave;
// run must return then. It is called again if the lease is renewed, and after a growing pause if it
// has failed or panicked. Once the partition is leaving, Go does nothing.
func (g *Grant) Go(run func(ctx context.Context) error) {
	e := g.epoch
	from := e.source("background work")
	if e.serving.Err() != nil {
		e.failures.add(topic{level: slog.LevelInfo, message: "parti: Grant.Go starts nothing, because the partition is leaving"}, "", from.with())
	}
	e.spawn(func() { e.whileHeld(e.serving, from, run) })
}

// Opened returns what [Worker.Open] has returned for this grant, or nil without Open and during it.
// Items and background work start after Open and return before Close, so they can always use it.
// They run beside the handlers, so the state that they share needs a lock.
func (g *Grant) Opened() Partition {
	g.epoch.mu.Lock()
	defer g.epoch.mu.Unlock()
	return g.epoch.opened
}

// Charge adds to the partition's load under the policy load_by=charges. Placement weighs an amount
// of 1 like one message. Charge panics if the amount is negative or not a number.
func (g *Grant) Charge(amount float64) {
	if !(amount >= 0) {
		panic(fmt.Sprintf("parti: a charge must be 0 or more, not %v", amount))
	}
	g.epoch.mu.Lock()
	defer g.epoch.mu.Unlock()
	g.epoch.meter.charged += amount
}

// Owns reports whether a key belongs to this partition.
func (g *Grant) Owns(key string) bool { return PartitionOf(key, g.Count) == g.Partition }

// PartitionOf returns the partition of a key in a cluster with count partitions, by the sidecars'
// hash. It panics if count is below 1.
func PartitionOf(key string, count int) int {
	if count < 1 {
		panic(fmt.Sprintf("parti: the number of partitions must be at least 1, not %d", count))
	}
	return int(xxh3.HashString(key) % uint64(count))
}
