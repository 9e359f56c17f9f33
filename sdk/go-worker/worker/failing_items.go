package worker

import (
	"context"
	"maps"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"github.com/zeebo/xxh3"
)

// failingItems tracks the items of one set that keep failing, for `parti items`. An item that
// continues after its failures announces no success. It therefore counts as failing until its next
// attempt has had time to fail too.
type failingItems struct {
	mu    sync.Mutex
	until map[string]time.Time
}

// note records that an item pauses after this many failures in a row.
func (f *failingItems) note(name string, failures int, pause time.Duration) {
	if failures >= itemFailuresReported {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.until[name] = time.Now().Add(pause + itemAttempt)
	}
}

// forget removes an item that no longer runs here.
func (f *failingItems) forget(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.until, name)
}

// at returns the items that are failing at a time, and forgets the others.
func (f *failingItems) at(now time.Time) *pb.FailingItems {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.until, func(_ string, until time.Time) bool { return until.Before(now) })
	found := &pb.FailingItems{Count: uint32(len(f.until))}
	for name := range f.until {
		if len(found.NameHashes) < itemsNamedMax {
			found.NameHashes = append(found.NameHashes, xxh3.HashString(name))
		}
	}
	return found
}

// keepReporting reports while items fail, and once afterwards. Errors are ignored, because
// the reports only feed metrics.
func (f *failingItems) keepReporting(ctx context.Context, sidecar pb.WorkerClient, set string) {
	for before := uint32(0); sleep(ctx, itemReportEvery); {
		failing := f.at(time.Now())
		if before > 0 || failing.Count > 0 {
			limited, cancel := context.WithTimeout(ctx, itemReportEvery)
			_, _ = sidecar.ReportItems(limited, &pb.ReportItemsRequest{SetName: set, Failing: failing})
			cancel()
		}
		before = failing.Count
	}
}
