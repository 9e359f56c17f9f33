// The kinds of ../hosted.py. A count of calls and a sum of their serial numbers reveal any repeat.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type Tally struct {
	Count int `json:"count"`
	Total int `json:"total"`
}

type Counter struct {
	Count int `json:"count"`
	Rung  int `json:"rung"`
	Total int `json:"total"`
}

func main() {
	tally, counter := parti.NewKind[Tally]("Tally"), parti.NewKind[Counter]("Counter")
	note := parti.NewTurn(tally, "note", func(t *parti.Turn[Tally], serial int) (parti.None, error) {
		t.State.Count++
		t.State.Total += serial
		return parti.None{}, nil
	})
	parti.NewShared(tally, "read", func(s *parti.Shared[Tally], _ parti.None) ([]int, error) {
		return []int{s.State.Count, s.State.Total}, nil
	})
	ring := parti.NewTurn(counter, "ring", func(t *parti.Turn[Counter], serial int) (parti.None, error) {
		t.State.Rung++
		t.State.Total += serial
		return parti.None{}, nil
	})
	add := parti.NewTurn(counter, "add", func(t *parti.Turn[Counter], _ parti.None) (int, error) {
		t.State.Count++
		return t.State.Count, nil
	})
	parti.NewTurn(counter, "add_and_tell", func(t *parti.Turn[Counter], serial int) (int, error) {
		note.Tell(t, strconv.Itoa(serial%64), serial)
		if serial%7 == 0 {
			ring.Remind(t, serial, parti.Schedule{After: 500 * time.Millisecond, Name: strconv.Itoa(serial)})
		}
		t.State.Count++
		return t.State.Count, nil
	})
	parti.NewShared(counter, "read", func(s *parti.Shared[Counter], _ parti.None) ([]int, error) {
		return []int{s.State.Rung, s.State.Total}, nil
	})
	if len(os.Args) > 3 {
		call(add, os.Args[2], os.Args[3])
		return
	}
	// Without the argument, the manifest has no logs, so that a released host can serve it.
	if len(os.Args) > 1 {
		log.Fatal(parti.Serve(counter, tally, journalKind()))
	}
	log.Fatal(parti.Serve(counter, tally))
}

// call runs for the arguments `call CALLS CALLERS`: each caller makes that many calls.
func call(add *parti.Method[parti.None, int], calls, callers string) {
	client := must(parti.NewClient(""))
	defer client.Close()
	var running sync.WaitGroup
	for key := range must(strconv.Atoi(callers)) {
		running.Add(1)
		go func() {
			defer running.Done()
			for range must(strconv.Atoi(calls)) {
				must(add.Call(context.Background(), client, strconv.Itoa(key), parti.None{}))
			}
		}()
	}
	running.Wait()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Journal is as the class Journal of ../journals.py.
type Journal struct {
	Count  int `json:"count"`
	Digest int `json:"digest"`
}

type Kept struct {
	Digest  int   `json:"digest"`
	Serials []int `json:"serials"`
}

func journalKind() *parti.Kind[Journal] {
	journal := parti.NewKind[Journal]("Journal")
	serials := parti.NewLog[int](journal, "serials")
	parti.NewTurn(journal, "write", func(t *parti.Turn[Journal], serial int) (int, error) {
		next, first := Journal{t.State.Count + 1, t.State.Digest}, serials.First(t)
		var removed []int
		var err error
		if next.Count%7 == 0 {
			removed, err = serials.Read(t, first, -1)
			t.DeleteState()
		} else if next.Count%3 == 0 {
			removed, err = serials.Read(t, first, 1)
			serials.DropBefore(t, first+1)
		}
		for _, one := range removed {
			next.Digest = (next.Digest*31 + one) % 1_000_000_007
		}
		serials.Append(t, serial)
		t.State = next
		return next.Count, err
	})
	parti.NewShared(journal, "journal", func(s *parti.Shared[Journal], _ parti.None) (Kept, error) {
		kept, err := serials.Read(s, serials.First(s), -1)
		return Kept{s.State.Digest, kept}, err
	})
	return journal
}
