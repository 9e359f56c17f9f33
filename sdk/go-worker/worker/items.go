package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// Item is an item as the function of [Worker.Each] receives it.
type Item struct {
	Name string
	// Data is JSON, or nil if the item has none.
	Data      json.RawMessage
	Partition int
	// Epoch is the fencing token. It rises from owner to owner, also across splits.
	Epoch int64
	// Grant is the ownership under which the item runs.
	Grant *Grant
}

// setKey finds the itemNames of the set in an item's context.
type setKey struct{}

// BackOff logs and counts a failure after which the item's function continues, and pauses until the
// next attempt or the end of ctx. The pause doubles with each earlier failure, from 0.1 s to 30 s.
// From the third failure in a row on, `parti items` names the item.
func (i Item) BackOff(ctx context.Context, earlierFailures int, err error) {
	e := i.Grant.epoch
	from := e.source("an item")
	from.item = i.Name
	if names, ok := ctx.Value(setKey{}).(*itemNames); ok {
		from.set, from.failing = names.set, &names.failing
	}
	e.report(ctx, "parti: an item failed and tries again", from, err)
	pauses := backoff{first: restartPause, longest: restartPauseMax, failures: max(earlierFailures, 0)}
	from.pause(ctx, &pauses)
}

// place identifies a partition together with the number of partitions, because a worker holds
// partitions of two different counts during a split.
type place struct{ count, partition int }

// itemNames is a worker's copy of the names in one set: listed once, then updated by one watch. A
// newly assigned partition therefore needs no scan. The names are only hints: an item starts only
// after a linearizable read under its epoch has found it, and after its previous run has returned.
type itemNames struct {
	server *server
	store  store
	set    string
	prefix string
	run    func(context.Context, Item) error
	listed chan struct{}
	reads  chan struct{} // a semaphore

	failing failingItems

	mu      sync.Mutex
	all     map[string]bool
	counts  map[int]bool // the numbers of partitions for which byPlace has all names
	byPlace map[place]map[string]bool
	shares  map[place]*share
}

// share is the part of a set that runs in one epoch.
type share struct {
	*epoch
	items map[string]*runningItem // guarded by itemNames.mu
}

type runningItem struct {
	stale, checking bool // guarded by itemNames.mu

	// Only the goroutine that checks the item uses these. created is 0 while nothing has started.
	created uint64
	data    []byte
	valid   bool
	stop    func(cause error)
}

func newItemNames(s *server, set string, run func(context.Context, Item) error) *itemNames {
	return &itemNames{
		server: s, store: store{pb.NewKVClient(s.conn)}, set: set, prefix: itemPrefix + set + "/", run: run,
		listed: make(chan struct{}), reads: make(chan struct{}, itemReadsMax), failing: failingItems{until: map[string]time.Time{}},
		all: map[string]bool{}, counts: map[int]bool{}, byPlace: map[place]map[string]bool{}, shares: map[place]*share{},
	}
}

// follow keeps the names current until ctx ends. After any interruption it lists them again,
// because changes may have been compacted, and revisions may repeat after a forced quorum.
func (n *itemNames) follow(ctx context.Context) {
	markListed := sync.OnceFunc(func() { close(n.listed) })
	for pauses := reconnects(); ; {
		revision, err := n.list(ctx)
		if err == nil {
			markListed()
			err = n.watch(ctx, revision, &pauses)
		}
		if !pauses.retry(ctx, n.server.Logger, "parti: cannot follow the items of "+n.set, fromStatus(err)) {
			return
		}
	}
}

func (n *itemNames) list(ctx context.Context) (uint64, error) {
	n.mu.Lock()
	missing := maps.Clone(n.all)
	n.mu.Unlock()
	request := &pb.KvRangeRequest{Prefix: []byte(n.prefix), KeysOnly: true, Stale: true}
	revision, err := n.store.scan(ctx, request, func(name string, _ []byte) {
		delete(missing, name)
		n.note(name, true)
	})
	if err == nil {
		for name := range missing {
			n.note(name, false)
		}
	}
	return revision, err
}

func (n *itemNames) watch(ctx context.Context, after uint64, pauses *backoff) error {
	stream, err := n.store.Watch(ctx, &pb.KvWatchRequest{Prefix: []byte(n.prefix), After: &after})
	for err == nil {
		var reply *pb.KvWatchReply
		if reply, err = stream.Recv(); err == nil {
			pauses.established()
		}
		for _, change := range reply.GetChanges() {
			n.note(string(bytes.TrimPrefix(change.Key, []byte(n.prefix))), !change.Deleted)
		}
	}
	return err
}

// note records that an item may have changed.
func (n *itemNames) note(name string, exists bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.all[name] = true; !exists {
		delete(n.all, name)
	}
	for count := range n.counts {
		at := n.index(name, count)
		if !exists {
			delete(n.byPlace[at], name)
		}
		if s := n.shares[at]; s != nil {
			n.recheck(s, name)
		}
	}
}

// index adds a name to byPlace and returns its place. It needs n.mu.
func (n *itemNames) index(name string, count int) place {
	at := place{count, PartitionOf(name, count)}
	if n.byPlace[at] == nil {
		n.byPlace[at] = map[string]bool{}
	}
	n.byPlace[at][name] = true
	return at
}

// runIn runs the items of one epoch until it is ending.
func (n *itemNames) runIn(e *epoch) {
	at, s := place{e.grant.Count, e.partition}, &share{e, map[string]*runningItem{}}
	n.mu.Lock()
	if !n.counts[at.count] {
		n.counts[at.count] = true
		for name := range n.all {
			n.index(name, at.count)
		}
	}
	n.shares[at] = s
	for name := range n.byPlace[at] {
		n.recheck(s, name)
	}
	n.mu.Unlock()
	<-e.serving.Done()
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.shares, at)
}

// recheck makes sure that an item is read again after this moment. It needs n.mu.
func (n *itemNames) recheck(s *share, name string) {
	item := s.items[name]
	if item == nil {
		item = &runningItem{}
		s.items[name] = item
	}
	if item.stale = true; !item.checking {
		item.checking = true
		s.spawn(func() { n.check(s, name, item) })
	}
}

// check reads an item and starts or stops it, until no further change is noted.
func (n *itemNames) check(s *share, name string, item *runningItem) {
	for n.takeStale(s, name, item) {
		for n.reconcile(s, name, item) {
		}
	}
}

func (n *itemNames) takeStale(s *share, name string, item *runningItem) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	item.checking, item.stale = item.stale, false
	if !item.checking && item.created == 0 {
		delete(s.items, name)
	}
	return item.checking
}

// reconcile reads an item, and starts it or stops an outdated run. It reports whether it has
// stopped one, which may have taken so long that the item must be read again.
func (n *itemNames) reconcile(s *share, name string, item *runningItem) (stopped bool) {
	entry := n.read(s, name)
	if entry == nil {
		return false
	}
	data := decodeItem(name, entry.Value).Data
	var fields map[string]json.RawMessage
	valid := len(entry.Value) == 0 || json.Unmarshal(entry.Value, &fields) == nil && fields != nil
	if item.created != 0 {
		switch {
		case !entry.Found || entry.Created != item.created:
			item.stop(ErrItemRemoved)
		case !bytes.Equal(data, item.data) || valid != item.valid:
			item.stop(ErrItemChanged)
		default:
			return false // a new weight does not restart it
		}
		item.created = 0
		return true
	}
	if !entry.Found {
		return false
	}
	from := s.source("an item")
	from.set, from.item, from.failing = n.set, name, &n.failing
	ctx, cancel := context.WithCancelCause(s.serving)
	done := make(chan struct{})
	item.created, item.data, item.valid = entry.Created, data, valid
	item.stop = func(cause error) {
		cancel(cause)
		select {
		case <-done:
		case <-s.serving.Done():
		}
	}
	s.spawn(func() {
		defer close(done)
		defer cancel(nil)
		defer n.failing.forget(name)
		s.whileHeld(ctx, from, func(ctx context.Context) error {
			if !valid { // it would run without its data
				return errors.New("the item's stored value is no JSON object: add the item again")
			}
			s.Monitor.items.Add(1)
			defer s.Monitor.items.Add(-1)
			return n.run(context.WithValue(ctx, setKey{}, n), Item{name, bytes.Clone(data), s.partition, int64(s.number), s.grant})
		})
	})
	return false
}

// read reads an item until that succeeds. It returns nil if the epoch is ending.
func (n *itemNames) read(s *share, name string) *pb.KvGetReply {
	select {
	case n.reads <- struct{}{}:
		defer func() { <-n.reads }()
	case <-s.serving.Done():
		return nil
	}
	for pauses := reconnects(); s.serving.Err() == nil; sleep(s.serving, pauses.next()) {
		entry, err := ask(s.serving, n.store.Get, &pb.KvGetRequest{Key: []byte(n.prefix + name)})
		if err == nil {
			return entry
		}
		if s.serving.Err() == nil {
			about := topic{level: slog.LevelError, message: "parti: cannot read an item", source: source{set: n.set}}
			s.failures.add(about, err.Error(), []any{"set", n.set, "item", name, "error", err})
		}
	}
	return nil
}
