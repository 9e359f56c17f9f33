// The kinds of ../hosted.py. A count of calls and a sum of their serial numbers reveal any repeat.
package main

import (
	"log"
	"strconv"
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
	parti.NewTurn(counter, "add", func(t *parti.Turn[Counter], _ parti.None) (int, error) {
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
	log.Fatal(parti.Serve(counter, tally))
}
