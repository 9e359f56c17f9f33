package parti

// This file has logs: the lists of an entity whose entries are saved apart from its state.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
)

// Log is a list of entries of the type E that each entity of a kind has. Its length does not slow a
// turn. Entries never change, and each keeps its position, which is counted from 0.
type Log[E any] struct {
	kind, name string
	upgrade    func(saved json.RawMessage, version int) (E, error)
}

// NewLog adds a log to a kind. If a saved state has a slice of that name, its items become the
// first entries. NewLog panics if JSON would lose a field of E.
func NewLog[E, S any](kind *Kind[S], name string) *Log[E] {
	checkEntries[E](kind, "log", name)
	kind.logs = append(kind.logs, name)
	return &Log[E]{kind: kind.name, name: name}
}

// WithUpgrade sets the function that converts an entry which an older version of the kind
// appended, each time it is read. It returns l.
func (l *Log[E]) WithUpgrade(upgrade func(saved json.RawMessage, version int) (E, error)) *Log[E] {
	l.upgrade = upgrade
	return l
}

// First returns the position of the oldest entry that is kept.
func (l *Log[E]) First(c AnyContext) int { return l.view(c).first }

// End returns the position that the next entry gets.
func (l *Log[E]) End(c AnyContext) int { return l.view(c).end() }

// Append adds copies of entries, which are saved with t, and returns the position of the first. An
// entry that cannot be saved fails the turn when it returns.
func (l *Log[E]) Append(t AnyTurn, entries ...E) (position int) {
	position = l.End(t)
	texts, err := l.encode(entries, position)
	in := t.recorder()
	in.record(err, func() {
		size := sizeOf(texts) + len(texts)*entryBytes(l.name, nil)
		in.fault = cmp.Or(in.fault, in.countWritten(size, "append to", l.title()))
		view := in.logs[l.name]
		position, view.appended = view.end(), append(view.appended, texts...)
		in.logs[l.name] = view
	})
	return position
}

// DropBefore deletes the entries below a position, and the others keep theirs. A position beyond
// End fails the turn when it returns.
func (l *Log[E]) DropBefore(t AnyTurn, position int) {
	var err error
	if end := l.End(t); position > end {
		err = fmt.Errorf("cannot drop the entries before %d: %s ends at %d", position, l.title(), end)
	}
	in := t.recorder()
	in.record(err, func() {
		view := in.logs[l.name]
		view.first = max(view.first, position)
		in.logs[l.name] = view
	})
}

// Read returns up to limit entries from the position start on, including those of this turn. A
// start of -20 means the last 20 entries, or fewer. A negative limit reads to the end.
func (l *Log[E]) Read(c AnyContext, start, limit int) ([]E, error) {
	view := l.view(c)
	if start < 0 {
		start = max(view.first, view.end()+start)
	}
	if start < view.first || start > view.end() {
		const format = "cannot read %s from %d: its first position is %d, and its end is %d"
		return nil, fmt.Errorf(format, l.title(), start, view.first, view.end())
	}
	if rest := view.end() - start; limit < 0 || limit > rest {
		limit = rest
	}
	found, err := l.fetch(c.running(), view, start, limit)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", l.title(), err)
	}
	entries := make([]E, len(found))
	for index, each := range found {
		if l.upgrade != nil && each.Version < c.running().version() {
			entries[index], err = l.upgrade(each.Value, each.Version)
		} else {
			entries[index], err = l.decode(each.Value, start+index)
		}
		if err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// fetch returns a range of entries: the saved ones, and then those of the turn.
func (l *Log[E]) fetch(in *invocation, view logView, start, limit int) (found []entry, err error) {
	own := view.appended[max(0, start-view.saved.End):max(0, start+limit-view.saved.End)]
	size := sizeOf(own) + (limit-len(own))*rowBytes
	if err = in.ctx.Err(); err == nil && len(own) < limit && size <= readBytesMax {
		found, err = in.dispatcher.backend.readLog(in.ctx, in.line, l.name, start, limit-len(own))
	}
	for _, each := range found {
		size += len(each.Value)
	}
	if size > readBytesMax {
		return nil, fmt.Errorf("this read exceeds %d bytes: read it in pages, with a limit", readBytesMax)
	}
	for _, text := range own {
		found = append(found, entry{Version: in.version(), Value: text})
	}
	return found, err
}

func (l *Log[E]) title() string { return l.kind + "." + l.name }

// view returns the log as a method sees it now. It panics for a method of another kind.
func (l *Log[E]) view(c AnyContext) logView {
	in := c.running()
	in.mutex.Lock()
	defer in.mutex.Unlock()
	view, found := in.logs[l.name]
	if !found || in.line.Kind != l.kind {
		panic(fmt.Sprintf("parti: %s cannot use the log %s", in.title(), l.title()))
	}
	return view
}

func (l *Log[E]) encode(entries []E, position int) (texts []json.RawMessage, err error) {
	texts = make([]json.RawMessage, len(entries))
	for index := range entries {
		texts[index], err = encode(&entries[index], l.title()+indexStep(position+index), saved)
		if err == nil {
			texts[index], _ = withUnknown(&entries[index], texts[index], nil, false)
		}
		if err == nil && !isPlain(reflect.TypeFor[E]()) {
			_, err = l.decode(texts[index], position+index)
		}
		if err != nil {
			return nil, err
		}
	}
	return texts, nil
}

// decode reads an entry as a shared method's state is read.
func (l *Log[E]) decode(data json.RawMessage, position int) (value E, err error) {
	hasUnknown, err := decodeEntry(data, &value, l.title(), indexStep(position), false)
	if err == nil && hasUnknown && mayHaveExtra(reflect.TypeFor[E]()) {
		noteUnknown(&value, data)
	}
	return value, err
}

// bounds are the first kept position of a saved log, and the position of its next entry.
type bounds struct {
	First int `json:"first"`
	End   int `json:"end"`
}

// logView is a log with the changes of one turn.
type logView struct {
	saved    bounds
	first    int
	appended []json.RawMessage
}

func (v logView) end() int { return v.saved.End + len(v.appended) }

func viewsOf(logs map[string]bounds) (views map[string]logView) {
	for name, saved := range logs {
		views = with(views, name, logView{saved: saved, first: saved.First})
	}
	return views
}

// addLogChanges puts the changes of a turn that has ended into its answer.
func (in *invocation) addLogChanges(done *answer) {
	for name, view := range in.logs {
		if len(view.appended) > 0 {
			done.Append = with(done.Append, name, view.appended)
		}
		if view.first > view.saved.First {
			done.DropBefore = with(done.DropBefore, name, view.first)
		}
	}
}

func sizeOf(texts []json.RawMessage) (size int) {
	for _, text := range texts {
		size += len(text) + rowBytes
	}
	return size
}
