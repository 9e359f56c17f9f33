package parti

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
)

// Store is the cluster's replicated key-value store. Its reads and writes are linearizable. A write
// whose outcome is unknown is never repeated.
type Store struct{ transport *transport }

// Entry is a key with its value.
type Entry struct {
	Key   string
	Value []byte
	// Revision is that of the last change, and Created that of the key's creation.
	Revision, Created int64
}

// item is an entry, a change or the result of an action, as the sidecar writes it.
type item struct {
	Key               string `json:"key"`
	RawKey            []byte `json:"key_base64"`
	Value             string `json:"value"`
	RawValue          []byte `json:"value_base64"`
	Revision, Created int64
	Found, Deleted    bool
}

func (i item) entry() Entry {
	key := string(textOrBytes(i.Key, i.RawKey))
	return Entry{key, textOrBytes(i.Value, i.RawValue), i.Revision, i.Created}
}

func read(path string, query url.Values) request {
	return request{method: "GET", path: path, query: query, repeatable: true}
}

// Get returns the entry of a key, or nil if there is none.
func (s *Store) Get(ctx context.Context, key string) (*Entry, error) {
	r := read("/v1/kv", url.Values{"key": {key}})
	r.accept = []int{http.StatusNotFound}
	got, err := s.transport.do(ctx, r)
	if err != nil || got.StatusCode == http.StatusNotFound {
		return nil, err
	}
	return &Entry{key, got.data, got.number("Parti-Revision"), got.number("Parti-Created")}, nil
}

// WriteOption changes a Put or Delete.
type WriteOption func(http.Header)

// IfRevision requires the key to have a revision, or to be absent for 0. Otherwise the write fails
// with the reason CONFLICT.
func IfRevision(revision int64) WriteOption {
	return func(h http.Header) { h.Set("If-Match", fmt.Sprintf(`"%d"`, revision)) }
}

// Put sets a key, and returns its new revision.
func (s *Store) Put(ctx context.Context, key string, value []byte, options ...WriteOption) (int64, error) {
	revision, _, err := s.write(ctx, "PUT", key, value, options)
	return revision, err
}

// Delete deletes a key, and reports whether it existed.
func (s *Store) Delete(ctx context.Context, key string, options ...WriteOption) (bool, error) {
	_, existed, err := s.write(ctx, "DELETE", key, nil, options)
	return existed, err
}

func (s *Store) write(ctx context.Context, method, key string, value []byte, options []WriteOption) (int64, bool, error) {
	r := request{method: method, path: "/v1/kv", query: url.Values{"key": {key}}, header: http.Header{},
		body: value, accept: []int{http.StatusNotFound, http.StatusPreconditionFailed}}
	for _, apply := range options {
		apply(r.header)
	}
	got, err := s.transport.do(ctx, r)
	if err != nil {
		return 0, false, err
	}
	revision := got.number("Parti-Revision")
	if got.StatusCode == http.StatusPreconditionFailed {
		const format = "the key has revision %d, not %s"
		return 0, false, newError("CONFLICT", ExecutedNo, format, revision, r.header.Get("If-Match"))
	}
	return revision, got.StatusCode == http.StatusOK, nil
}

// Range returns the entries whose keys begin with a prefix, in order. A long range is read in pages
// at different moments. The revision is the first page's, so a watch after it misses nothing.
func (s *Store) Range(ctx context.Context, prefix string) (entries []Entry, revision int64, err error) {
	for query := (url.Values{"prefix": {prefix}}); ; query.Set("after", entries[len(entries)-1].Key) {
		var page struct {
			Items    []item
			More     bool
			Revision int64
		}
		if err := s.transport.json(ctx, read("/v1/range", query), &page); err != nil {
			return nil, 0, err
		}
		if entries == nil {
			revision = page.Revision
		}
		for _, each := range page.Items {
			entries = append(entries, each.entry())
		}
		if !page.More || len(page.Items) == 0 {
			return entries, revision, nil
		}
	}
}

// Relation is how a [Compare] relates what is stored to what is given.
type Relation string

// The relations.
const (
	Equal    Relation = "equal"
	NotEqual Relation = "not_equal"
	Less     Relation = "less"
	Greater  Relation = "greater"
)

// Compare is a condition of a [Txn].
type Compare struct{ fields map[string]any }

// Value compares the value of a key.
func Value(key string, is Relation, value []byte) Compare {
	return compare(key, is, "value_base64", append([]byte{}, value...))
}

// Revision compares the revision of a key's last change, which is 0 for an absent key.
func Revision(key string, is Relation, revision int64) Compare {
	return compare(key, is, "revision", revision)
}

// Created compares the revision of a key's creation.
func Created(key string, is Relation, revision int64) Compare {
	return compare(key, is, "created", revision)
}

func compare(key string, is Relation, field string, operand any) Compare {
	return Compare{map[string]any{"key_base64": []byte(key), "relation": is, field: operand}}
}

// MarshalJSON returns the condition as the sidecar reads it.
func (c Compare) MarshalJSON() ([]byte, error) { return marshal(c.fields) }

// Action is a step of a [Txn].
type Action struct{ fields map[string]any }

// Get reads a key in a transaction.
func Get(key string) Action { return Action{map[string]any{"op": "get", "key_base64": []byte(key)}} }

// Put sets a key in a transaction.
func Put(key string, value []byte) Action {
	return Action{map[string]any{"op": "put", "key_base64": []byte(key), "value_base64": append([]byte{}, value...)}}
}

// Delete deletes a key in a transaction.
func Delete(key string) Action {
	return Action{map[string]any{"op": "delete", "key_base64": []byte(key)}}
}

// MarshalJSON returns the action as the sidecar reads it.
func (a Action) MarshalJSON() ([]byte, error) { return marshal(a.fields) }

// Txn atomically runs Then if all conditions hold, and Else if not.
type Txn struct {
	If   []Compare `json:"compare,omitempty"`
	Then []Action  `json:"then,omitempty"`
	Else []Action  `json:"otherwise,omitempty"`
}

// TxnResult is the outcome of a [Txn].
type TxnResult struct {
	Succeeded bool
	Revision  int64
	// Results has one element for each action of the branch that ran.
	Results []ActionResult
}

// ActionResult is the outcome of an [Action].
type ActionResult struct {
	Found    bool
	Value    []byte
	Revision int64
}

// Txn runs a transaction.
func (s *Store) Txn(ctx context.Context, txn Txn) (TxnResult, error) {
	var done struct {
		Succeeded bool
		Revision  int64
		Results   []item
	}
	err := s.transport.json(ctx, request{method: "POST", path: "/v1/txn", body: show(txn)}, &done)
	result := TxnResult{Succeeded: done.Succeeded, Revision: done.Revision}
	for _, each := range done.Results {
		result.Results = append(result.Results, ActionResult{each.Found, each.entry().Value, each.Revision})
	}
	return result, err
}

// Change is a change of a key.
type Change struct {
	Key      string
	Value    []byte
	Deleted  bool
	Revision int64
}

// Watch yields the changes of keys with a prefix after a revision, such as that of a Range, until
// ctx ends; an error is the last element. It resumes after a lost connection. It misses nothing, or
// fails with the reason COMPACTED: then read the range again.
func (s *Store) Watch(ctx context.Context, prefix string, after int64) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		query := url.Values{"prefix": {prefix}, "after": {strconv.FormatInt(after, 10)}}
		type batch struct{ Changes []item }
		for got, err := range follow[batch](ctx, s.transport, read("/v1/watch", query)) {
			if err != nil {
				yield(Change{}, err)
				return
			}
			for _, each := range got.Changes {
				if e := each.entry(); !yield(Change{e.Key, e.Value, each.Deleted, e.Revision}, nil) {
					return
				}
			}
		}
	}
}
