// The class Account of ../accounts.py, for the entity host.
package main

import (
	"errors"
	"fmt"
	"log"
	"strconv"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type Account struct {
	Count int    `json:"count"`
	Total int    `json:"total"`
	Text  string `json:"text"`
}

type Deposit struct {
	Serial int    `json:"serial"`
	Text   string `json:"text"`
}

type turn = parti.Turn[Account]

func (a *Account) note(deposit Deposit) {
	a.Count++
	a.Total += deposit.Serial
}

func main() {
	account := parti.NewKind[Account]("Account")
	note := parti.NewTurn(account, "note", func(t *turn, deposit Deposit) (parti.None, error) {
		t.State.note(deposit)
		return parti.None{}, nil
	})
	ring := parti.NewTurn(account, "ring", func(t *turn, serial int) (parti.None, error) {
		note.Tell(t, "reminded-"+t.Key, Deposit{Serial: serial})
		return parti.None{}, nil
	})
	parti.NewTurn(account, "deposit", func(t *turn, deposit Deposit) (string, error) {
		t.State.note(deposit)
		note.Tell(t, "told-"+t.Key, deposit)
		ring.Remind(t, deposit.Serial, parti.Schedule{After: 2 * time.Second, Name: strconv.Itoa(deposit.Serial)})
		return fmt.Sprintf("%d %s", t.State.Count, deposit.Text), nil
	})
	parti.NewTurn(account, "write", func(t *turn, text string) (parti.None, error) {
		t.State.Text = text
		return parti.None{}, nil
	})
	parti.NewTurn(account, "fail", func(t *turn, text string) (parti.None, error) {
		t.State.Count++ // must not be saved
		if len(text)%2 == 1 {
			return parti.None{}, parti.NewEntityError("RefusedError")
		}
		return parti.None{}, errors.New("a planned failure")
	})
	parti.NewTurn(account, "linger", func(_ *turn, text string) (string, error) {
		time.Sleep(time.Second)
		return text, nil
	})
	parti.NewShared(account, "balance", func(s *parti.Shared[Account], _ parti.None) ([]int, error) {
		return []int{s.State.Count, s.State.Total}, nil
	})
	parti.NewWatch(account, "follow", func(s *parti.Shared[Account], _ parti.None) (string, error) {
		return s.State.Text, nil
	})
	if err := parti.Serve(account); err != nil {
		log.Fatal(err)
	}
}
