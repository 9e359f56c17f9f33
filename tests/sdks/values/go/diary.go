package main

// A kind with a log, and with a slice that its new version turns into a log.

import "github.com/parti-dev/parti/sdk/go/parti"

type Entry struct {
	Author string   `json:"author"`
	Size   float64  `json:"size"`
	Tags   []string `json:"tags"`
}

type OldDiary struct {
	Notes []Entry `json:"notes"`
}

var entry = Entry{"go", 1e21, []string{"é\x00🍎"}}

func diary(isOld bool) parti.AnyKind {
	if isOld {
		kind := withPages[OldDiary]()
		parti.NewTurn(kind, "note", func(t *parti.Turn[OldDiary], _ none) ([]Entry, error) {
			t.State.Notes = append(t.State.Notes, entry)
			return t.State.Notes, nil
		})
		return kind
	}
	kind := withPages[struct{}]()
	addLog(kind, "notes", "note")
	return kind
}

func withPages[S any]() *parti.Kind[S] {
	kind := parti.NewKind[S]("Diary")
	addLog(kind, "pages", "write")
	return kind
}

// addLog adds a log, and a turn that appends an entry to it and returns all.
func addLog[S any](kind *parti.Kind[S], name, method string) {
	entries := parti.NewLog[Entry](kind, name)
	parti.NewTurn(kind, method, func(t *parti.Turn[S], _ none) ([]Entry, error) {
		entries.Append(t, entry)
		return entries.Read(t, 0, -1)
	})
}
