// The entities of ../app.mjs, in the release that the argument names.
package main

import (
	"encoding/json"
	"log"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	shelf struct {
		Turn int `json:"turn"`
	}
	dictShelf struct {
		Turn int              `json:"turn"`
		Left map[string][]int `json:"left"`
	}
	steps = [][]json.RawMessage
	reply struct {
		Turn int   `json:"turn"`
		Seen []any `json:"seen"`
	}
	usage struct {
		Meter    string `json:"meter"`
		Quantity int    `json:"quantity"`
	}
)

var (
	offset int
	byName = map[string]*parti.Map[[]int]{}
)

func shifted(numbers []int, by int) (result []int) {
	for _, n := range numbers {
		result = append(result, n+by)
	}
	return result
}

// part returns a part of a step, or zero if that is missing or has another type.
func part[T any](step []json.RawMessage, index int) (value T) {
	if index < len(step) {
		_ = json.Unmarshal(step[index], &value)
	}
	return value
}

func apply(c parti.AnyContext, step []json.RawMessage) (any, error) {
	m, key, number := byName[part[string](step, 1)], part[string](step, 2), part[int](step, 3)+offset
	t, _ := c.(*parti.Turn[shelf])
	pairs := []any{}
	switch action := part[string](step, 0); action {
	case "get", "edit":
		value, err := m.Get(c, key)
		if value != nil && action == "get" {
			return shifted(*value, -offset), nil
		} else if value != nil {
			*value = append(*value, number)
		}
		return nil, err
	case "many":
		found, err := m.GetMany(c, part[[]string](step, 2)...)
		for _, key := range slices.Sorted(maps.Keys(found)) {
			pairs = append(pairs, []any{key, shifted(*found[key], -offset)})
		}
		return pairs, err
	case "page":
		page, err := m.Page(c, part[parti.Range](step, 2))
		for _, each := range page {
			pairs = append(pairs, []any{each.Key, shifted(*each.Value, -offset)})
		}
		return pairs, err
	case "count":
		return m.Count(c)
	case "wait":
		time.Sleep(part[time.Duration](step, 1) * time.Millisecond)
	case "set":
		m.Set(t, key, &[]int{number})
	case "delete":
		m.Delete(t, key)
	case "clear":
		m.Clear(t)
	case "reset":
		t.DeleteState()
	case "erase":
		t.EraseEntity()
	default:
		return nil, parti.NewEntityError("Undone")
	}
	return nil, nil
}

func applyAll(c parti.AnyContext, turn int, all steps) (result reply, err error) {
	result = reply{turn, make([]any, len(all))}
	for index := 0; index < len(all) && err == nil; index++ {
		result.Seen[index], err = apply(c, all[index])
	}
	return result, err
}

func shelves() parti.AnyKind {
	kind := parti.NewKind[shelf]("Shelf")
	if os.Args[1] == "offset" {
		offset = 1_000_000
		kind.WithVersion(2, nil)
	}
	for _, name := range []string{"left", "right"} {
		byName[name] = parti.NewMap[[]int](kind, name).WithUpgrade(func(saved json.RawMessage, _ int) (old []int, err error) {
			err = json.Unmarshal(saved, &old)
			return shifted(old, offset), err
		})
	}
	parti.NewTurn(kind, "run", func(t *parti.Turn[shelf], all steps) (reply, error) {
		result, err := applyAll(t, t.State.Turn+1, all)
		t.State.Turn = result.Turn
		return result, err
	})
	read := func(s *parti.Shared[shelf], all steps) (reply, error) { return applyAll(s, s.State.Turn, all) }
	parti.NewShared(kind, "read", read)
	parti.NewWatch(kind, "watch", read)
	return kind
}

func sized() parti.AnyKind {
	kind := parti.NewKind[struct{}]("Sized")
	entries := parti.NewMap[usage](kind, "entries")
	parti.NewTurn(kind, "add", func(t *parti.Turn[struct{}], keys []string) (int, error) {
		found, err := entries.GetMany(t, keys...)
		if err == nil {
			found[keys[0]].Quantity++
			entries.Set(t, keys[1], &usage{"api", found[keys[1]].Quantity + 1})
		}
		return len(found), err
	})
	return kind
}

func main() {
	if os.Args[1] != "dict" {
		log.Fatal(parti.Serve(shelves(), sized()))
	}
	kind := parti.NewKind[dictShelf]("Shelf")
	parti.NewTurn(kind, "fill", func(t *parti.Turn[dictShelf], items map[string][]int) (parti.None, error) {
		t.State.Left = items
		return parti.None{}, nil
	})
	log.Fatal(parti.Serve(kind))
}
