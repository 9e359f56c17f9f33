package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"os"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type pair = [2]string

func inOrder[T, R any](items []T, call func(T) R) []R {
	results := make([]R, len(items))
	for n, item := range items {
		results[n] = call(item)
	}
	return results
}

func atOnce[T, R any](items []T, call func(T) R) []R {
	results := make([]R, len(items))
	var running sync.WaitGroup
	for n, item := range items {
		running.Add(1)
		go func() {
			defer running.Done()
			results[n] = call(item)
		}()
	}
	running.Wait()
	return results
}

// first reads so many items, or all of them for a negative count.
func first[T any](count int, items iter.Seq2[T, error], read func(T) string) (results []string) {
	for item, err := range items {
		if results = append(results, read(must(item, err))); len(results) == count {
			break
		}
	}
	return results
}

func text[T string | []byte](value T) string { return string(value) }

func jobsAt(url string) map[string]any {
	ctx, client := context.Background(), (*parti.Client)(nil)
	if url != "" {
		client = must(parti.NewClient(url))
	}
	web := http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1024}}
	return map[string]any{
		"send": func(pairs []pair) any {
			return atOnce(pairs, func(p pair) string {
				return string(must(client.Send(ctx, parti.Message{Key: p[0], Data: []byte(p[1])})).Data)
			})
		},
		"echo": func(payload json.RawMessage) any {
			return bytes.Equal(must(client.Send(ctx, parti.Message{Key: "key", Data: payload})).Data, payload)
		},
		"stream": func(lines string) any {
			return first(-1, client.Stream(ctx, parti.Message{Key: "stream", Data: []byte(lines)}), text)
		},
		"post": func(pairs []pair) any {
			return atOnce(pairs, func(p pair) string {
				response := must(web.Post(url+"/"+p[0], "text/plain", strings.NewReader(p[1])))
				defer response.Body.Close()
				return string(body(response.Body, response.ContentLength))
			})
		},
		"put": func(pairs []pair) any {
			return inOrder(pairs, func(p pair) int64 { return must(client.Store.Put(ctx, p[0], []byte(p[1]))) })
		},
		"get": func(keys []string) any {
			return inOrder(keys, func(key string) string { return string(must(client.Store.Get(ctx, key)).Value) })
		},
		"txn": func(pairs []pair) any {
			puts := inOrder(pairs, func(p pair) parti.Action { return parti.Put(p[0], []byte(p[1])) })
			return must(client.Store.Txn(ctx, parti.Txn{Then: puts})).Succeeded
		},
		"range": func(prefix string) any {
			found, _, err := client.Store.Range(ctx, prefix)
			return inOrder(must(found, err), func(entry parti.Entry) string { return string(entry.Value) })
		},
		"watch": func(prefix string, after int64, count int) any {
			return first(count, client.Store.Watch(ctx, prefix, after), func(c parti.Change) string { return string(c.Value) })
		},
		"lock": func(name string, count int) any {
			return atOnce(make([]none, count), func(none) any {
				lock := must(client.Lock(ctx, name))
				return must(lock.Token, lock.Release())
			})
		},
		"add": func(keys []string) any {
			return atOnce(keys, func(key string) int { return must(add.Call(ctx, client, key, none{})) })
		},
		"fill": func(key string, records []Record) any { return must(fill.Call(ctx, client, key, records)) },
		"say":  func(key string, chunks []string) any { return first(-1, say.Call(ctx, client, key, chunks), text) },
		"round_trip": func(saved json.RawMessage) any {
			var records []Record
			must(0, json.Unmarshal(saved, &records))
			must(json.Marshal(records))
			return len(records)
		},
		"sandbox_calls": func(keys []string) any {
			sandbox := parti.NewSandbox(book)
			return inOrder(keys, func(key string) int { return must(add.Call(ctx, sandbox, key, none{})) })
		},
		"sandbox_map": func(records []Record) any {
			sandbox := parti.NewSandbox(book)
			must(store.Call(ctx, sandbox, "a", records))
			return len(must(page.Call(ctx, sandbox, "a", none{})))
		},
		"sandbox_map_turns": func(records []Record) any {
			sandbox := parti.NewSandbox(book)
			return inOrder(records, func(record Record) int { return must(storeNext.Call(ctx, sandbox, "a", record)) })
		},
		"sandbox_reminders": func(texts []string) any {
			sandbox := parti.NewSandbox(book)
			must(remindApart.Call(ctx, sandbox, "a", texts))
			must(0, sandbox.Advance(time.Duration(len(texts))*time.Second))
			return must(total.Call(ctx, sandbox, "a", none{}))
		},
	}
}

func runJobs(url string) {
	jobs, input := jobsAt(url), bufio.NewReader(os.Stdin)
	for {
		var name string
		var words []json.RawMessage
		must(0, json.Unmarshal(must(input.ReadBytes('\n')), &words))
		must(0, json.Unmarshal(words[0], &name))
		job := reflect.ValueOf(jobs[name])
		var arguments []reflect.Value
		for n, word := range words[1:] {
			argument := reflect.New(job.Type().In(n))
			must(0, json.Unmarshal(word, argument.Interface()))
			arguments = append(arguments, argument.Elem())
		}
		fmt.Println()
		must(input.ReadBytes('\n'))
		result := job.Call(arguments)[0].Interface()
		fmt.Println()
		must(input.ReadBytes('\n'))
		must(0, json.NewEncoder(os.Stdout).Encode(result))
	}
}
