package parti_test

// Logs, resumable turns, turn ids and headers. The tests whose names begin with TestEntities also
// run against a cluster.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	headers = map[string]string
	span    struct{ Start, Limit int }
	remark  struct {
		ID      string
		Headers headers
	}
	// step is one use of a log in a turn.
	step struct {
		Do, Text string
		N        int
	}
)

var (
	journal = parti.NewKind[State]("Journal")
	lines   = parti.NewLog[string](journal, "lines")
	kept    = parti.NewLog[Value](journal, "values")
	remarks = parti.NewLog[remark](journal, "remarks")

	write = parti.NewTurn(journal, "write", func(t turn, texts []string) (int, error) { return lines.Append(t, texts...), nil })
	page  = parti.NewShared(journal, "page", func(s shared, of span) ([]string, error) { return lines.Read(s, of.Start, of.Limit) })
	ends  = parti.NewWatch(journal, "ends", func(s shared, _ none) (int, error) { return lines.End(s), nil })
	// steps returns the bounds after its steps, and the entries that they have read.
	steps = parti.NewTurn(journal, "steps", func(t turn, all []step) (string, error) {
		var got []string
		for _, each := range all {
			switch each.Do {
			case "append":
				lines.Append(t, each.Text)
			case "fill":
				lines.Append(t, slices.Repeat([]string{strings.Repeat("x", each.N)}, len(each.Text))...)
			case "lose":
				kept.Append(t, lossy[each.Text]())
			case "drop":
				lines.DropBefore(t, each.N)
			case "erase":
				t.DeleteState()
				t.State.Count = each.N
			case "fail":
				return "", errors.New("turn " + t.ID())
			case "read":
				more, err := lines.Read(t, each.N, -1)
				if err != nil {
					return "", err
				}
				got = append(got, more...)
			}
		}
		return fmt.Sprintf("%d %d %.9s", lines.First(t), lines.End(t), got), nil
	})
	outside parti.Caller // for a call that belongs to no method
	stale   = parti.NewShared(journal, "stale", func(s shared, _ none) ([]string, error) {
		if outside == nil { // in a cluster
			outside, _ = parti.NewClient("")
		}
		_, err := steps.Call(context.Background(), outside, s.Key, []step{{Do: "erase"}, {"append", "new", 0}})
		old, other := lines.Read(s, 0, -1)
		return old, errors.Join(err, other)
	})
	note = parti.NewTurn(journal, "note", func(t turn, _ none) (int, error) {
		return remarks.Append(t, remark{t.ID(), t.Headers()}), nil
	})
	notes   = parti.NewShared(journal, "notes", func(s shared, _ none) ([]remark, error) { return remarks.Read(s, 0, -1) })
	forward = parti.NewTurn(journal, "forward", func(t turn, _ none) (none, error) {
		note.Tell(t, t.Key, none{})
		note.Remind(t, none{}, parti.Schedule{})
		return none{}, nil
	})
	ownHeaders    = parti.NewShared(journal, "headers", func(s shared, _ none) (headers, error) { return s.Headers(), nil })
	nestedHeaders = parti.NewShared(journal, "nested", func(s shared, _ none) (headers, error) {
		return ownHeaders.Call(s.Context(), s, s.Key, none{}, parti.WithHeaders(headers{"own": "1"}))
	})
	say = parti.NewResumable(journal, "say", func(t turn, text string, send func(string) error) error {
		lines.Append(t, "begun")
		for word := range strings.FieldsSeq(text) {
			if time.Sleep(20 * time.Millisecond); word == "hmm" {
				<-t.Context().Done()
			}
			if err := send(word); err != nil {
				return err
			}
		}
		lines.Append(t, text)
		return nil
	}, func(t turn, words []string, text string) error {
		if lines.Append(t, fmt.Sprint(words, " of ", text)); strings.Contains(text, "bad") {
			return parti.NewEntityError("Bad")
		}
		return nil
	})
	whole = span{0, -1}
)

func TestEntitiesReadSavedEntriesTogetherWithTheirOwn(t *testing.T) {
	ctx, via, key := fresh(t)
	for range 2 {
		of(write.Call(ctx, via, key, []string{"a", "é\n<🍎"}, parti.WithID("once"))).is(t, 0)
	}
	of(steps.Call(ctx, via, key, []step{{"append", "lost", 0}, {Do: "fail"}})).fails(t, failed)
	of(steps.Call(ctx, via, key, []step{{"append", "c", 0}, {"read", "", -2}, {"read", "", 3}})).is(t, "0 3 [é\n<🍎 c]")
	of(page.Call(ctx, via, key, span{-9, 1})).is(t, []string{"a"})
	of(page.Call(ctx, via, key, span{1, 0})).is(t, []string{})
	of(write.Call(ctx, via, key, []string{"d"})).is(t, 3)
}

func TestEntitiesKeepPositionsWhenTheyDropEntries(t *testing.T) {
	ctx, via, key := fresh(t)
	of(write.Call(ctx, via, key, []string{"a", "b"})).ok(t)
	of(steps.Call(ctx, via, key, []step{{"append", "c", 0}, {"append", "d", 0}, {"drop", "", 3}, {"drop", "", 1}})).ok(t)
	of(steps.Call(ctx, via, key, []step{{"read", "", -9}})).is(t, "3 4 [d]")
	for _, start := range []int{2, 5} {
		of(page.Call(ctx, via, key, span{start, 1})).fails(t, "Journal.lines", "is 3, and its end is 4")
	}
	of(steps.Call(ctx, via, key, []step{{"drop", "", 5}})).fails(t, failed, "before 5: Journal.lines ends at 4")
}

func TestEntitiesEmptyTheirLogsWhenTheyAreDeleted(t *testing.T) {
	ctx, via, key := fresh(t)
	of(write.Call(ctx, via, key, []string{"a", "b"})).ok(t)
	of(steps.Call(ctx, via, key, []step{{"append", "c", 0}, {"drop", "", 1}, {"erase", "", 1}, {"append", "d", 0}})).is(t, "0 1 []")
	outside = via
	of(stale.Call(ctx, via, key, none{})).is(t, []string{"d"})
	of(page.Call(ctx, via, key, whole)).is(t, []string{"new"})
}

func TestEntitiesRefuseLossyEntriesAndThoseBeyondALimit(t *testing.T) {
	ctx, via, key := fresh(t)
	for words := range lossy {
		of(steps.Call(ctx, via, key, []step{{"lose", words, 0}})).fails(t, failed, "Journal.values[0]", words)
	}
	nine := step{"fill", "123456789", 1_000_000}
	of(steps.Call(ctx, via, key, []step{{"fill", "1", 1 << 20}})).fails(t, "Journal.lines[0] has 1048578 bytes")
	of(steps.Call(ctx, via, key, []step{nine, nine})).fails(t, "cannot append to Journal.lines", "16777216")
	of(steps.Call(ctx, via, key, []step{nine})).is(t, "0 9 []")
	of(steps.Call(ctx, via, key, []step{nine, {Do: "read"}})).fails(t, "Journal.lines", "read exceeds 16777216")
}

func TestEntitiesResumeASubscriptionBehindAnEvent(t *testing.T) {
	ctx, via, key := fresh(t)
	seen := collect(ends.Events(ctx, via, key, none{}, ""), 1).ok(t)[0]
	time.AfterFunc(100*time.Millisecond, func() { _, _ = write.Call(ctx, via, key, []string{"a"}) })
	next := collect(ends.Events(ctx, via, key, none{}, seen.ID), 1).ok(t)[0]
	equal(t, []any{seen.Value, seen.First, next.Value}, []any{0, false, 1})
}

// shown returns the values of events, with an asterisk before each that is first.
func shown(events []parti.Event[string]) (text string) {
	for _, each := range events {
		text += map[bool]string{true: "*"}[each.First] + each.Value
	}
	return text
}

func TestEntitiesContinueAResumableTurnWithoutItsReader(t *testing.T) {
	ctx, via, key := fresh(t)
	read := func(after string, limit int) []parti.Event[string] {
		return collect(say.Events(ctx, via, key, "a b c", after, parti.WithID("id")), limit).ok(t)
	}
	seen := read("", 1)
	of(write.Call(ctx, via, key, []string{"next"})).is(t, 2)
	equal(t, shown(seen)+shown(read(seen[0].ID, 9)), "*abc")
	for _, after := range []string{"", "2-0123456789abcdef", "9-0123456789abcdef", "é\n"} {
		equal(t, shown(read(after, 9)), "*abc")
	}
	of(page.Call(ctx, via, key, whole)).is(t, []string{"begun", "a b c", "next"})
}

func TestEntitiesRunOnCancelOnceAfterTheRollback(t *testing.T) {
	ctx, via, key := fresh(t)
	seen := collect(say.Events(ctx, via, key, "a b hmm", "", parti.WithID("id")), 1).ok(t)
	var last error
	for _, last = range say.Events(ctx, via, key, "a b hmm", seen[0].ID, parti.WithID("id")) {
		if last != nil {
			break
		}
		var other sync.WaitGroup
		other.Go(func() {
			_, _ = say.Cancel(ctx, via, key, "id")
		})
		of(say.Cancel(ctx, via, key, "id")).is(t, true)
		of(page.Call(ctx, via, key, whole)).is(t, []string{"[a b] of a b hmm"})
		other.Wait()
	}
	equal(t, errors.Is(last, parti.NewEntityError("Cancelled")), true)
	of(write.Call(ctx, via, key, nil)).is(t, 1)
}

func TestEntitiesKeepNothingIfOnCancelFailsOrTheTurnNeverBegan(t *testing.T) {
	ctx, via, key := fresh(t)
	captureLog(t)
	collect(say.Call(ctx, via, key, "bad hmm", parti.WithID("bad")), 1).ok(t)
	for _, id := range []string{"bad", "early"} {
		of(say.Cancel(ctx, via, key, id)).is(t, true)
		collect(say.Call(ctx, via, key, "bad hmm", parti.WithID(id)), 9).fails(t, "Cancelled")
	}
	of(page.Call(ctx, via, key, whole)).is(t, []string{})
}

func TestEntitiesHaveOneTurnIDForAllAttemptsOfACall(t *testing.T) {
	ctx, via, key := fresh(t)
	idOf := func(key, call string) string {
		_, err := steps.Call(ctx, via, key, []step{{Do: "fail"}}, parti.WithID(call))
		return regexp.MustCompile(`turn [0-9a-f]{32}`).FindString(fmt.Sprint(err))
	}
	id := idOf(key, "a")
	equal(t, []bool{id == idOf(key, "a"), id == idOf(key, "b"), id == idOf(key+"2", "a")}, []bool{true, false, false})
}

func TestEntitiesReadHeadersAndPassOnOnlyTheTrace(t *testing.T) {
	ctx, via, key := fresh(t)
	parent := "00-" + strings.Repeat("1", 32) + "-" + strings.Repeat("2", 16) + "-00"
	given := parti.WithHeaders(headers{"Tenant_ID": " é%+\n", "Traceparent": parent})
	of(ownHeaders.Call(ctx, via, key, none{}, given)).is(t, headers{"tenant_id": " é%+\n", "traceparent": parent})
	of(nestedHeaders.Call(ctx, via, key, none{}, given)).is(t, headers{"own": "1", "traceparent": parent})
	of(forward.Call(ctx, via, key, none{}, given)).ok(t)
	if sandbox, ok := via.(*parti.Sandbox); ok {
		equal(t, sandbox.Advance(0), nil)
	}
	var found []remark
	for tries := 0; tries < 1000 && len(found) < 2; tries++ {
		time.Sleep(30 * time.Millisecond)
		found = of(notes.Call(ctx, via, key, none{})).ok(t)
	}
	slices.SortFunc(found, func(a, b remark) int { return len(a.Headers) - len(b.Headers) })
	equal(t, []any{found[0].Headers, found[1].Headers, found[0].ID == found[1].ID}, []any{headers{}, headers{"traceparent": parent}, false})
}

func TestASliceBecomesALogThatSurvivesItsRemoval(t *testing.T) {
	type Count struct{ N int }
	withLog := func(version int) parti.AnyKind {
		kind := parti.NewKind[struct{}]("Gauge").WithVersion(version, nil)
		ticks := parti.NewLog[Count](kind, "ticks").WithUpgrade(func(saved json.RawMessage, version int) (c Count, err error) {
			if version > 1 {
				return c, json.Unmarshal(saved, &c)
			}
			err = json.Unmarshal(saved, &c.N)
			return Count{c.N + 100}, err
		})
		parti.NewTurn(kind, "tick", func(t *parti.Turn[struct{}], _ none) ([]Count, error) {
			ticks.Append(t, Count{7})
			return ticks.Read(t, 0, -1)
		})
		return kind
	}
	without := func(version int) parti.AnyKind {
		kind := parti.NewKind[struct{}]("Gauge").WithVersion(version, nil)
		parti.NewTurn(kind, "tick", func(*parti.Turn[struct{}], none) ([]Count, error) { return nil, nil })
		return kind
	}
	captureLog(t)
	sandbox := parti.NewSandbox(gauge)
	deploy := func(kind parti.AnyKind) outcome[[]Count] {
		sandbox.Restart(kind)
		return of(parti.Remote[none, []Count]("Gauge", "tick").Call(t.Context(), sandbox, "a", none{}))
	}
	of(tick.Call(t.Context(), sandbox, "a", none{})).ok(t)
	clash := parti.NewKind[struct{}]("Gauge")
	parti.NewLog[int](clash, "count")
	parti.NewTurn(clash, "tick", func(*parti.Turn[struct{}], none) (none, error) { return none{}, nil })
	deploy(clash).fails(t, "Gauge.count is a log", "not a list")
	deploy(withLog(2)).is(t, []Count{{100}, {7}})
	deploy(without(2)).fails(t, "executed: NO", "the log Gauge.ticks")
	deploy(without(3)).is(t, nil)
	equal(t, len(deploy(withLog(4)).ok(t)), 3)
	deploy(withLog(3)).fails(t, "saved as version 4", "this code has version 3")
}

func TestALogCannotBeAFieldOrBelongToAnotherKind(t *testing.T) {
	kind := parti.NewKind[State]("Other")
	parti.NewLog[string](kind, "lines")
	borrow := parti.NewTurn(kind, "borrow", func(t turn, _ none) (int, error) { return lines.Append(t, "a"), nil })
	of(borrow.Call(t.Context(), parti.NewSandbox(kind), "a", none{})).fails(t, "Other.borrow cannot use the log Journal.lines")
	defer func() { contains(t, fmt.Sprint(recover()), `"ticks"`, "a field") }()
	parti.NewLog[int](kind, "ticks")
}

func TestTheAttemptsOfAReminderShareATurnIDAndItsRunsDoNot(t *testing.T) {
	var ids []string
	kind := parti.NewKind[State]("Timer")
	ring := parti.NewTurn(kind, "ring", func(t turn, _ none) (none, error) {
		ids = append(ids, t.ID())
		return none{}, map[int]error{1: errors.New("first")}[len(ids)]
	})
	start := parti.NewTurn(kind, "start", func(t turn, _ none) (none, error) {
		ring.Remind(t, none{}, parti.Schedule{Every: time.Hour})
		return none{}, nil
	})
	sandbox := parti.NewSandbox(kind)
	of(start.Call(t.Context(), sandbox, "a", none{})).ok(t)
	for _, d := range []time.Duration{time.Hour, time.Second, time.Hour} {
		_ = sandbox.Advance(d)
	}
	equal(t, []any{len(ids), ids[0] == ids[1], ids[1] == ids[2]}, []any{3, true, false})
}

func TestTheManifestHasProtocol2OnlyForLogsAndResumableTurnsAnd3ForMaps(t *testing.T) {
	logged, resumable := parti.NewKind[State]("A"), parti.NewKind[State]("B")
	parti.NewLog[int](logged, "lines")
	mapped := parti.NewKind[State]("C")
	parti.NewMap[int](mapped, "items")
	parti.NewResumable(resumable, "a", func(turn, none, func(int) error) error { return nil }, nil)
	for kind, want := range map[parti.AnyKind]string{gauge: `"protocol":1`, logged: `"protocol":2`, resumable: `"protocol":2`, mapped: `"protocol":3`} {
		response := httptest.NewRecorder()
		hosted(kind).ServeHTTP(response, httptest.NewRequest("GET", "/parti/manifest", nil))
		contains(t, response.Body.String(), want)
	}
}

func TestARefusedReadAChangedEntryAndAMissingTurnIDFailTheirCall(t *testing.T) {
	captureLog(t)
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("token") == "late" {
			http.Error(w, "it was dropped", http.StatusGone)
		} else {
			_, _ = io.WriteString(w, `{"entries":[{"version":1,"value":null}]}`)
		}
	}))
	defer host.Close()
	for _, each := range [][4]string{
		{"page", `{"Limit":1}`, "late", "Journal.lines: it was dropped"},
		{"page", `{"Limit":1}`, "valid", "Journal.lines[0] is null"},
	} {
		const format = `{"kind":"Journal","method":%q,"args":[%s],"timeout_ms":60000,"logs":{"lines":{"end":1}},"read":"%s/read?token=%s"}`
		body, response := fmt.Sprintf(format, each[0], each[1], host.URL, each[2]), httptest.NewRecorder()
		hosted(journal).ServeHTTP(response, httptest.NewRequest("POST", "/parti/turns", strings.NewReader(body)))
		contains(t, response.Body.String(), `"failed"`, each[3])
	}
}
