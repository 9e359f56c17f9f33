package parti

// The cases of tests/overload/cases.py, which describes them, in virtual time.

import (
	"cmp"
	"encoding/json"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type harmCase struct {
	Name    string
	Slots   int
	Useful  float64
	From    int `json:"from_ms"`
	Until   int `json:"until_ms"`
	Callers []struct {
		Timeout             int `json:"timeout_ms"`
		Window, Batch, Kept int
		At                  []int `json:"at_ms"`
		Work                []int `json:"work_ms"`
	}
}

func harmCases(t *testing.T) (cases []harmCase) {
	data, err := os.ReadFile(cmp.Or(os.Getenv("PARTI_TEST_OVERLOAD_CASES"), "../../../tests/overload/cases.json"))
	if err != nil {
		t.Skip("PARTI_TEST_OVERLOAD_CASES does not name tests/overload/cases.json")
	}
	if err := json.Unmarshal(data, &cases); err != nil {
		t.Fatal(err)
	}
	return cases
}

func inMs(count int) time.Duration { return time.Duration(count) * time.Millisecond }

// replay makes the calls with send, whose channel tells whether a call was answered in time.
func (c harmCase) replay(t *testing.T, send func(work, timeout time.Duration) <-chan bool) {
	var all sync.WaitGroup
	var useful, lost atomic.Int64
	zero := time.Now()
	for _, caller := range c.Callers {
		all.Go(func() {
			open := make(chan struct{}, caller.Window)
			for n, work := range caller.Work {
				time.Sleep(inMs(caller.At[n]) - time.Since(zero))
				for taken := 0; n%caller.Batch == 0 && taken < caller.Batch; taken++ {
					open <- struct{}{}
				}
				answered := send(inMs(work), inMs(caller.Timeout))
				all.Go(func() {
					if <-answered {
						end := int(time.Since(zero).Milliseconds())
						useful.Add(int64(max(0, min(end, c.Until)-max(end-work, c.From))))
					} else if n >= len(caller.Work)-caller.Kept {
						lost.Add(1)
					}
					<-open
				})
			}
		})
	}
	all.Wait()
	if capacity := float64(c.Slots * (c.Until - c.From)); lost.Load() > 0 || float64(useful.Load()) < c.Useful*capacity {
		t.Errorf("%s, %d slots: %d calls are lost, and %v of %v ms useful", c.Name, c.Slots, lost.Load(), useful.Load(), capacity)
	}
}

func TestThePoolDoesNoHarm(t *testing.T) {
	for _, c := range harmCases(t) {
		synctest.Test(t, func(t *testing.T) {
			p := newPool()
			p.size = 2 * c.Slots // a target gets half of the connections
			c.replay(t, func(work, timeout time.Duration) <-chan bool {
				answered, deadline := make(chan bool, 1), time.Now().Add(timeout)
				go func() {
					_, ok := p.take(t.Context(), "a", deadline)
					left := time.Until(deadline)
					if ok {
						time.Sleep(min(work, left))
						p.release("a", timeout, left, work > left)
					}
					answered <- ok && work <= left
				}()
				time.Sleep(time.Nanosecond) // it is queued before the next one
				return answered
			})
		})
	}
}
