// Serves the kind Book of ../kinds.py. With the argument `jobs`, it runs the jobs of ../programs.py,
// and with `echo`, it is the server behind the gateway.
package main

import (
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type Record struct {
	ID    int64     `json:"id"`
	Name  string    `json:"name"`
	Price float64   `json:"price"`
	Paid  bool      `json:"paid"`
	Note  *string   `json:"note"`
	Tags  []string  `json:"tags"`
	At    time.Time `json:"at"`
}

type Book struct {
	Count   int      `json:"count"`
	Records []Record `json:"records"`
}

type Note struct {
	Key, Text string
	Count     int
}

type (
	turn   = parti.Turn[Book]
	shared = parti.Shared[Book]
	none   = parti.None
)

var (
	book    = parti.NewKind[Book]("Book")
	entries = parti.NewLog[Record](book, "entries")
	byKey   = parti.NewMap[Record](book, "by_key")

	add = parti.NewTurn(book, "add", func(t *turn, _ none) (int, error) {
		t.State.Count++
		return t.State.Count, nil
	})
	fill = parti.NewTurn(book, "fill", func(t *turn, records []Record) ([]Record, error) {
		t.State.Records = records
		return records, nil
	})
	_ = parti.NewTurn(book, "touch", func(t *turn, _ none) (int, error) {
		t.State.Records[0].ID++
		return len(t.State.Records), nil
	})
	_ = parti.NewTurn(book, "append", func(t *turn, records []Record) (int, error) {
		entries.Append(t, records...)
		return entries.End(t), nil
	})
	store = parti.NewTurn(book, "store", func(t *turn, records []Record) (int, error) {
		for n := range records {
			byKey.Set(t, strconv.Itoa(n), &records[n])
		}
		return len(records), nil
	})
	storeNext = parti.NewTurn(book, "store_next", func(t *turn, record Record) (int, error) {
		t.State.Count++
		byKey.Set(t, strconv.Itoa(t.State.Count), &record)
		found, err := byKey.Page(t, parti.Range{Limit: 1})
		return len(found), err
	})
	_ = parti.NewTurn(book, "edit", func(t *turn, keys []string) (int, error) {
		found, err := byKey.GetMany(t, keys...)
		for _, record := range found {
			record.ID++
		}
		return len(found), err
	})
	page = parti.NewShared(book, "page", func(s *shared, _ none) ([]*Record, error) {
		found, err := byKey.Page(s, parti.Range{Limit: 1000})
		return inOrder(found, func(entry parti.MapEntry[Record]) *Record { return entry.Value }), err
	})
	_ = parti.NewShared(book, "look_up", func(s *shared, keys []string) ([]*Record, error) {
		found, err := byKey.GetMany(s, keys...)
		records := make([]*Record, len(keys))
		for n, key := range keys {
			records[n] = found[key]
		}
		return records, err
	})
	say = parti.NewStream(book, "say", func(_ *turn, chunks []string, send func(string) error) error {
		for _, chunk := range chunks {
			if err := send(chunk); err != nil {
				return err
			}
		}
		return nil
	})
	note = parti.NewTurn(book, "note", func(t *turn, note Note) (none, error) {
		if t.State.Count++; t.State.Count == note.Count {
			add.Tell(t, note.Key+"-done", none{})
		}
		return none{}, nil
	})
	_ = parti.NewTurn(book, "tell_all", func(t *turn, texts []string) (none, error) {
		for _, text := range texts {
			note.Tell(t, t.Key+"-to", Note{t.Key, text, len(texts)})
		}
		return none{}, nil
	})
	_           = parti.NewTurn(book, "remind_all", reminding(0))
	remindApart = parti.NewTurn(book, "remind_apart", reminding(time.Second))

	_     = parti.NewShared(book, "read", func(s *shared, _ none) ([]Record, error) { return entries.Read(s, 0, -1) })
	total = parti.NewShared(book, "total", count)
	_     = parti.NewFanOut(book, "follow", count)
)

func count(s *shared, _ none) (int, error) { return s.State.Count, nil }

func reminding(apart time.Duration) func(*turn, []string) (none, error) {
	return func(t *turn, texts []string) (none, error) {
		for n, text := range texts {
			at := t.Now.Add(time.Duration(n) * apart)
			note.Remind(t, Note{t.Key, text, len(texts)}, parti.Schedule{At: at, Name: strconv.Itoa(n)})
		}
		return none{}, nil
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func body(from io.Reader, length int64) []byte {
	data := make([]byte, length)
	must(io.ReadFull(from, data))
	return data
}

func echo(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Length", strconv.FormatInt(r.ContentLength, 10))
	w.Write(body(r.Body, r.ContentLength))
}

func main() {
	switch os.Args[len(os.Args)-1] {
	case "jobs":
		runJobs(os.Getenv("URL"))
	case "echo":
		log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(echo)))
	default:
		log.Fatal(parti.Serve(book))
	}
}
